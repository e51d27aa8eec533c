package redis_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

// byOwnMethod returns the command that the client's own method makes of the arguments of cmd, or
// nil if we know no such method. Nothing is sent.
func byOwnMethod(ctx context.Context, c goredis.Pipeliner, cmd goredis.Cmder) goredis.Cmder {
	args := cmd.Args()
	words := make([]string, len(args))
	for i, arg := range args {
		words[i] = fmt.Sprint(arg)
	}
	number := func(i int) (n int) { _, _ = fmt.Sscan(words[i], &n); return n }
	switch commandName(cmd) {
	case "ping":
		return c.Ping(ctx)
	case "eval":
		return c.Eval(ctx, words[1], words[3:3+number(2)], args[3+number(2):]...)
	case "evalsha":
		return c.EvalSha(ctx, words[1], words[3:3+number(2)], args[3+number(2):]...)
	case "del":
		return c.Del(ctx, words[1:]...)
	case "info":
		return c.Info(ctx, words[1:]...)
	case "config get":
		return c.ConfigGet(ctx, words[2])
	case "pubsub numsub":
		return c.PubSubNumSub(ctx, words[2:]...)
	case "cluster info":
		return c.ClusterInfo(ctx)
	case "cluster nodes":
		return c.ClusterNodes(ctx)
	case "scan":
		if len(words) > 6 {
			return c.ScanType(ctx, uint64(number(1)), words[3], int64(number(5)), words[7])
		}
		return c.Scan(ctx, uint64(number(1)), words[3], int64(number(5)))
	case "wait":
		return c.(*goredis.Pipeline).Wait(ctx, number(1), time.Duration(number(2))*time.Millisecond)
	case "hello": // the method always names a protocol, and so would switch the connection to it
		return goredis.NewMapStringInterfaceCmd(ctx, "hello")
	}
	return nil
}

func commandName(cmd goredis.Cmder) string {
	if slices.Contains([]string{"config", "pubsub", "cluster"}, cmd.Name()) {
		return fmt.Sprint(cmd.Name(), " ", cmd.Args()[1])
	}
	return cmd.Name()
}

// appearance is what a hook can see of a command.
func appearance(cmd goredis.Cmder) string {
	text := fmt.Sprintf("%T %q with", cmd, cmd)
	for _, arg := range cmd.Args() {
		text += fmt.Sprintf(" %T", arg)
	}
	return text
}

// sentByTheClient reports whether the client sends cmd by itself, to log in or to find a node.
func sentByTheClient(cmd goredis.Cmder) bool {
	return cmd.Name() == "hello" && len(cmd.Args()) > 1 ||
		slices.Contains([]string{"client", "command", "cluster slots", "cluster shards"}, commandName(cmd))
}

// comparing is a hook that compares each command with that of the client's own method.
type comparing struct {
	t      *testing.T
	unused *goredis.Client

	mu   sync.Mutex
	seen map[string]bool
}

func (h *comparing) compare(ctx context.Context, cmds ...goredis.Cmder) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, cmd := range cmds {
		if sentByTheClient(cmd) {
			continue
		}
		h.seen[commandName(cmd)] = true
		own := byOwnMethod(ctx, h.unused.Pipeline(), cmd)
		if assert.NotNil(h.t, own, "add %q to byOwnMethod", commandName(cmd)) {
			assert.Equal(h.t, appearance(own), appearance(cmd))
		}
		assert.Contains(h.t, cmd.String(), " ", "the hook of dd-trace-go 1.69 would panic")
	}
}

func (*comparing) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (h *comparing) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		h.compare(ctx, cmd)
		return next(ctx, cmd)
	}
}

func (h *comparing) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		h.compare(ctx, cmds...)
		return next(ctx, cmds)
	}
}

// useEveryCommand makes the calls of package redis that together send each of its commands.
func useEveryCommand(t *testing.T, client redis.Client, opts ...fencelock.Option) {
	l := open(t, client, append(opts, fencelock.TTL(time.Hour))...)
	require.NoError(t, addTen(long(t), l, newFence(t, client), "{n}", "{n}total"))
	_, err := l.Check(long(t))
	require.NoError(t, err)
	for _, err = range l.List(long(t), "") {
		require.NoError(t, err)
	}
	_, err = redis.Migrate(long(t), client)
	require.NoError(t, err)
	require.NoError(t, l.Close(long(t)))
}

// Tracers rely on the type and the text of a command. If one panics in a goroutine of ours, the
// process ends.
func TestAHookSeesEachCommandAsTheClientsOwnMethodMakesIt(t *testing.T) {
	t.Parallel()
	pair := testserver.RedisPair(t)
	hook := &comparing{t: t, unused: dial(t, pair.Primary.Addr()), seen: make(map[string]bool)}

	single := dial(t, pair.Primary.Addr())
	single.AddHook(hook)
	useEveryCommand(t, single, redis.MinReplicas(1, patience/2))
	pair.Primary.Do("ACL", "SETUSER", "default", "-info") // Check then asks in other ways
	useEveryCommand(t, single)

	cluster := dialCluster(t, testserver.RedisCluster(t))
	cluster.OnNewNode(func(node *goredis.Client) { node.AddHook(hook) })
	useEveryCommand(t, cluster)

	var nodes []goredis.UniversalClient
	for range 3 {
		node := dial(t, testserver.StartRedis(t).Addr())
		node.AddHook(hook)
		nodes = append(nodes, node)
	}
	majority, err := redlock.New(nodes, redlock.NodeTimeout(patience), fencelock.TTL(time.Hour))
	testlock.Open(t, majority, err)
	require.NoError(t, testlock.Once(long(t), majority, "n"))
	_, err = majority.Check(long(t))
	require.NoError(t, err)

	hook.mu.Lock()
	defer hook.mu.Unlock()
	require.Equal(t, []string{
		"cluster info", "cluster nodes", "config get", "del", "eval", "evalsha", "hello", "info",
		"ping", "pubsub numsub", "scan", "wait",
	}, slices.Sorted(maps.Keys(hook.seen)))
}
