package redis_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

func dialCluster(t testing.TB, c *testserver.Cluster) *goredis.ClusterClient {
	t.Helper()
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs(), ReadTimeout: patience, DialTimeout: patience})
	t.Cleanup(func() { _ = client.Close() })
	return client
}

var oddNames = []string{
	"a", "ab", "a/b", "{", "}", "{}", "}{", "{}{a}", "{a}", "{a}b", "x{a}b{c}", "{{a}}", "a}b{c}d", "{a", "a}", "\x00", "{\x00}",
	"🔒", "{🔒}x", "{}🔒", "%7B", "a b", "'\"\r\n",
}

func TestCluster(t *testing.T) {
	t.Parallel()
	c := testserver.RedisCluster(t)
	l, other := open(t, dialCluster(t, c)), open(t, dialCluster(t, c))

	t.Run("any name", func(t *testing.T) {
		locks := make(map[string]fencelock.Lock)
		for _, name := range oddNames {
			locks[name] = acquire(t, l, name)
			_, err := other.TryAcquire(long(t), name)
			require.ErrorIs(t, err, fencelock.ErrHeld, "%q", name)
			node := c.Node("fencelock/" + name)
			require.NotNil(t, node.Do("GET", "fencelock/"+name), "%q is the key itself", name)
		}
		for _, name := range oddNames {
			release(t, locks[name])
			require.Greater(t, cycle(t, other, name), locks[name].Token(), "%q", name)
		}
	})

	t.Run("waiters are woken", func(t *testing.T) {
		for i := range 10 { // the names lie on different nodes
			name := fmt.Sprint("w", i)
			lock := acquire(t, l, name)
			node := c.Node("fencelock/" + name)
			got := wants(t, node, other, name)
			release(t, lock)
			next := receive(t, got)
			require.Greater(t, next.Token(), lock.Token())
			release(t, next)
			require.Zero(t, queued(node, "fencelock/"+name))
		}
	})

	t.Run("status", func(t *testing.T) {
		lock := acquire(t, l, "s")
		st, err := other.Status(long(t), "s")
		require.NoError(t, err)
		require.Equal(t, lock.Token(), st.Token)
		release(t, lock)
	})

	t.Run("fence", func(t *testing.T) {
		f := newFence(t, dialCluster(t, c))
		for i := range 10 {
			name := fmt.Sprint("order:", i)
			key := "{" + name + "}:total"
			require.NoError(t, f.Set(long(t), name, 2, key, i))
			stale(t, f.Set(long(t), name, 1, key, "late"), 1, 2)
			require.Equal(t, fmt.Sprint(i), c.Node(key).Do("GET", key))
			require.NoError(t, f.SetEx(long(t), name, 2, key, i, time.Hour))
			require.Positive(t, c.Node(key).Do("PTTL", key))
		}
		require.NoError(t, f.Set(long(t), "{user:7}:a", 1, "{user:7}:b", "x"), "the tag of the name counts")
		require.ErrorContains(t, f.Set(long(t), "order:1", 3, "total", "x"), "total")
		require.ErrorContains(t, f.SetEx(long(t), "order:1", 3, "total", "x", time.Hour), "total")
		require.NoError(t, f.Admit(long(t), "order:1", 2), "nothing was sent")
	})

	t.Run("a prefix with a brace but no hash tag", func(t *testing.T) {
		for _, prefix := range []string{"app{}/", "{app"} {
			l, other := open(t, dialCluster(t, c), fencelock.Prefix(prefix)), open(t, dialCluster(t, c), fencelock.Prefix(prefix))
			for _, name := range []string{"n", "}", "a}b", "{a}b", "{}"} {
				lock := acquire(t, l, name)
				require.NotNil(t, c.Node(prefix+name).Do("GET", prefix+name), "%q is the key itself", name)
				_, err := other.TryAcquire(long(t), name)
				require.ErrorIs(t, err, fencelock.ErrHeld)
				release(t, lock)
				require.Greater(t, cycle(t, other, name), lock.Token())
			}
			f := newFence(t, dialCluster(t, c), fencelock.Prefix(prefix))
			require.NoError(t, f.Set(long(t), "o1", 2, "{o1}:data", "x"))
			stale(t, f.Set(long(t), "o1", 1, "{o1}:data", "late"), 1, 2)
		}
	})

	t.Run("the advice for a key in another slot works", func(t *testing.T) {
		for _, wrong := range []struct{ prefix, name, key, advice string }{
			{"{app}/", "o1", "{o1}:data", "{app}:data"},
			{"app/", "o1", "data", "{o1}:data"},
			{"app/", "{user:7}:a", "data", "{user:7}:data"},
		} {
			f := newFence(t, dialCluster(t, c), fencelock.Prefix(wrong.prefix))
			require.ErrorContains(t, f.Set(long(t), wrong.name, 1, wrong.key, "x"), `as in "`+wrong.advice+`"`)
			require.NoError(t, f.Set(long(t), wrong.name, 1, wrong.advice, "x"))
		}
	})

	t.Run("a plain client does not wait for another node", func(t *testing.T) {
		l := open(t, dial(t, otherNode(c, "fencelock/plain").Addr()))
		_, err := l.Acquire(long(t), "plain")
		require.ErrorContains(t, err, "ClusterOptions")
	})

	t.Run("MinReplicas", func(t *testing.T) {
		l := open(t, dialCluster(t, c), redis.MinReplicas(1, 20*time.Millisecond))
		for i := range 5 {
			name := fmt.Sprint("n", i)
			_, err := l.Acquire(long(t), name)
			require.ErrorIs(t, err, redis.ErrReplicas)
			eventually(t, func() bool { return c.Node("fencelock/"+name).Do("GET", "fencelock/"+name) == nil }, "it is released")
		}
	})

	t.Run("tokens", func(t *testing.T) {
		source, err := redis.NewTokens(dialCluster(t, c))
		require.NoError(t, err)
		for _, name := range oddNames {
			a, err := source.Next(long(t), name)
			require.NoError(t, err)
			b, err := source.Next(long(t), name)
			require.NoError(t, err)
			require.Greater(t, b, a)
		}
	})

	t.Run("a stuck node delays no request to another", func(t *testing.T) {
		locker := open(t, dialCluster(t, c), fencelock.TTL(time.Hour), fencelock.Holder(""))
		stuck := c.Node("fencelock/hung0")
		var locks []fencelock.Lock
		healthy := make(map[string]*testserver.Redis) // by key
		for i := range 30 {
			lock := acquire(t, locker, fmt.Sprint("hung", i))
			locks = append(locks, lock)
			if key := "fencelock/" + lock.Name(); c.Node(key) != stuck {
				healthy[key] = c.Node(key)
				healthy[key].Do("EXPIRE", key, "600")
			}
		}
		require.NotEmpty(t, healthy)
		stuck.Pause()
		defer stuck.Resume()
		lease.RenewNow(locks...)
		for key, node := range healthy {
			eventually(t, func() bool { return timeLeft(node, key) > 10*time.Minute }, key+" is renewed")
		}
		for i := range 30 {
			if name := fmt.Sprint("fresh", i); c.Node("fencelock/"+name) != stuck {
				cycle(t, locker, name)
			}
		}
	})

	// A node that hangs delays no locks on other nodes.
	t.Run("stuck node", func(t *testing.T) {
		if testing.Short() {
			t.Skip("long: make test-long runs it")
		}
		l := open(t, dialCluster(t, c), fencelock.TTL(2*time.Second))
		var locks []fencelock.Lock
		for i := range 30 {
			locks = append(locks, acquire(t, l, fmt.Sprint("stuck", i)))
		}
		stuck := c.Node("fencelock/stuck0")
		stuck.Pause()
		lost, held := 0, 0
		for _, lock := range locks {
			if c.Node("fencelock/"+lock.Name()) == stuck {
				eventually(t, func() bool { return lock.Err() != nil }, "the holder is told")
				require.ErrorIs(t, lock.Err(), fencelock.ErrLost)
				lost++
			}
		}
		for _, lock := range locks {
			if c.Node("fencelock/"+lock.Name()) != stuck {
				require.NoError(t, lock.Err(), "%s is on another node", lock.Name())
				held++
			}
		}
		require.Positive(t, lost)
		require.Positive(t, held)
		for i := range 30 {
			if name := fmt.Sprint("new", i); c.Node("fencelock/"+name) != stuck {
				cycle(t, l, name)
			}
		}
		stuck.Resume()
		for _, lock := range locks {
			_ = lock.Release(long(t))
		}
	})
}

// A wrapper does not say that it talks to a cluster. There, PUBLISH cannot tell who gets the message.
func TestAWrappedClusterClientHandsTheLockToOneProcess(t *testing.T) {
	t.Parallel()
	c := testserver.RedisCluster(t)
	var lockers []*redis.Locker
	for range 3 {
		lockers = append(lockers, open(t, struct{ redis.Client }{dialCluster(t, c)}))
	}
	for i := range rounds(3, 10) {
		name := fmt.Sprint("n", i)
		var holders atomic.Int32
		var all sync.WaitGroup
		for _, l := range lockers {
			all.Go(func() {
				for range 10 {
					lock, err := l.Acquire(long(t), name, fencelock.Passes(0))
					if err != nil {
						t.Error(err)
						return
					}
					if holders.Add(1) > 1 {
						t.Errorf("%s has two holders", name)
					}
					time.Sleep(time.Millisecond)
					holders.Add(-1)
					if err := lock.Release(long(t)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
	}
}

// otherNode returns a node that does not have key when the cluster starts.
func otherNode(c *testserver.Cluster, key string) *testserver.Redis {
	if c.Node(key) == c.Nodes[0] {
		return c.Nodes[1]
	}
	return c.Nodes[0]
}

func TestWhileASlotMoves(t *testing.T) {
	t.Parallel()
	c := testserver.RedisCluster(t)
	beginMove := func(name string) (finish func()) {
		key := "fencelock/" + name
		return c.BeginMove(key, c.Node(key), otherNode(c, key))
	}
	refusals := func(s *testserver.Redis, kind string) (n int) {
		_, _ = fmt.Sscanf(s.Info("errorstats")["errorstat_"+kind], "count=%d", &n)
		return n
	}

	// While the slot moves, a script runs only if all its keys exist. If a grant was slow, the
	// release also names a tombstone.
	tombstoneOf := func(from *testserver.Redis, name string) string {
		attempt, _, _ := strings.Cut(from.Do("GET", "fencelock/"+name).(string), ":")
		return "fencelock/{fencelock/" + name + "}:" + attempt + ":fencelock"
	}

	t.Run("Acquire waits after TRYAGAIN", func(t *testing.T) {
		l, from := open(t, dialCluster(t, c)), c.Node("fencelock/a")
		cycle(t, l, "a")
		finish := beginMove("a")
		_, err := l.TryAcquire(long(t), "a")
		require.ErrorContains(t, err, "TRYAGAIN")
		before, got := refusals(from, "TRYAGAIN"), later(t, l, "a")
		eventually(t, func() bool { return refusals(from, "TRYAGAIN") > before+30 }, "it asks again and again")
		finish()
		release(t, receive(t, got))
	})

	t.Run("the fence says that TRYAGAIN has arrived", func(t *testing.T) {
		f, key := newFence(t, dialCluster(t, c)), "{f}:data"
		require.NoError(t, f.Admit(long(t), "f", 1))
		defer c.BeginMove(key, c.Node(key), otherNode(c, key))()
		err := f.Set(long(t), "f", 1, key, "x")
		require.ErrorContains(t, err, "TRYAGAIN")
		require.ErrorContains(t, err, "may have run")
		require.NotContains(t, err.Error(), "did not arrive")
	})

	// With MinReplicas, we talk to the master ourselves, so the client does not follow these.
	t.Run("Acquire waits after ASK and MOVED", func(t *testing.T) {
		l, from := open(t, dialCluster(t, c), redis.MinReplicas(1, 20*time.Millisecond)), c.Node("fencelock/b")
		finish := beginMove("b")
		before, got := refusals(from, "ASK"), later(t, l, "b")
		eventually(t, func() bool { return refusals(from, "ASK") > before+5 || len(got) > 0 }, "it asks again and again")
		finish()
		require.ErrorIs(t, (<-got).Err, redis.ErrReplicas, "the new node has granted it, and has no replica")
	})

	t.Run("a release passes the lock on", func(t *testing.T) {
		l, from := open(t, dialCluster(t, c)), c.Node("fencelock/c")
		lock := acquire(t, l, "c")
		got := wants(t, from, open(t, dialCluster(t, c)), "c")
		from.Do("SET", tombstoneOf(from, "c"), "")
		finish := beginMove("c")
		release(t, lock)
		finish()
		release(t, receive(t, got))
	})

	t.Run("a release skips a dead waiter", func(t *testing.T) {
		l, from := open(t, dialCluster(t, c)), c.Node("fencelock/d")
		lock := acquire(t, l, "d")
		from.Do("RPUSH", queueOf("fencelock/d"), strings.Repeat("a", 32)+" listen 30000 1 0 fencelock/dead")
		from.Do("APPEND", "fencelock/d", "+")
		from.Do("SET", tombstoneOf(from, "d"), "")
		finish := beginMove("d")
		release(t, lock)
		finish()
		release(t, try(t, l, "d"))
	})

	t.Run("a release that is refused passes the lock on after the move", func(t *testing.T) {
		client, from := dialCluster(t, c), c.Node("fencelock/e")
		client.AddHook(around(sluggish))
		lock := acquire(t, open(t, client), "e", fencelock.TTL(time.Hour))
		got := wants(t, from, open(t, dialCluster(t, c)), "e")
		finish := beginMove("e")
		err := lock.Release(long(t))
		finish()
		require.ErrorContains(t, err, "TRYAGAIN")
		release(t, receive(t, got))
		release(t, lock) // waits for the result of the repetition
	})
}

// Processes compete for a lock while its slot moves back and forth.
func TestSetUpOfAClusterWhoseSlotsMove(t *testing.T) {
	t.Parallel()
	const key = "fencelock/n"
	c := testserver.RedisCluster(t)
	from, to := c.Node(key), otherNode(c, key)
	options := [][]fencelock.Option{{}, {}, {}}
	if !testing.Short() {
		c.AddReplica(from)
		c.AddReplica(to)
		options[0] = []fencelock.Option{redis.MinReplicas(1, 2500*time.Millisecond)}
	}
	var grants, last atomic.Int64
	var held, done atomic.Bool
	var all sync.WaitGroup
	defer all.Wait()
	defer done.Store(true)
	for _, opts := range options {
		l := open(t, dialCluster(t, c), opts...)
		all.Go(func() {
			for !done.Load() {
				lock, err := l.Acquire(long(t), "n")
				if err != nil {
					t.Errorf("Acquire: %v", err)
					return
				}
				if held.Swap(true) || last.Swap(int64(lock.Token())) >= int64(lock.Token()) {
					t.Errorf("token %d: two holders, or the token has not risen", lock.Token())
				}
				time.Sleep(5 * time.Millisecond)
				held.Store(false)
				if lock.Release(long(t)) != nil { // refused for now, and repeated
					assert.NoError(t, lock.Release(long(t)))
				}
				grants.Add(1)
			}
		})
	}
	for range rounds(2, 10) {
		finish := c.BeginMove(key, from, to)
		time.Sleep(200 * time.Millisecond) // longer than the client's own retries
		finish()
		before := grants.Load()
		eventually(t, func() bool { return grants.Load() > before+10 }, "the lock changes hands, well within its TTL")
		from, to = to, from
	}
}

// go-redis reloads its slot map only once a minute.
func TestLocksSurviveAMasterThatHangs(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	survive := func(t *testing.T, c *testserver.Cluster, readTimeout, ttl time.Duration, takeOver func(replica *testserver.Redis)) {
		const key = "fencelock/n"
		master := c.Node(key)
		replica := c.AddReplica(master)
		client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs(), ReadTimeout: readTimeout})
		t.Cleanup(func() { _ = client.Close() })
		var renewed atomic.Bool
		l := open(t, client, fencelock.TTL(ttl), fencelock.Holder(""), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			if e.Kind == fencelock.EventRenew && e.Err == nil && replica.Info("replication")["role"] == "master" {
				renewed.Store(true)
			}
		}))
		lock := acquire(t, l, "n")
		eventually(t, func() bool { return replica.Do("DBSIZE") == int64(3) }, "the replica has the lock, its state and the floor")
		master.Pause()
		defer master.Kill() // ends the calls that wait for it
		takeOver(replica)
		require.Eventually(t, func() bool { return renewed.Load() || lock.Err() != nil }, 2*ttl, 10*time.Millisecond)
		require.NoError(t, lock.Err())
		release(t, lock)
		cycle(t, l, "n")
	}
	t.Run("replaced at once", func(t *testing.T) {
		t.Parallel()
		survive(t, testserver.RedisCluster(t), time.Second, 9*time.Second, func(replica *testserver.Redis) {
			replica.Do("CLUSTER", "FAILOVER", "TAKEOVER")
		})
	})
	t.Run("with the defaults", func(t *testing.T) {
		t.Parallel()
		survive(t, testserver.RedisCluster(t, "--cluster-node-timeout", "3000"), 0, 30*time.Second, func(*testserver.Redis) {})
	})
}
