package testpg

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/pg"
)

// seedEnv names a variable with another seed for the faults of carts.
const seedEnv = "FENCELOCK_TEST_CART_SEED"

// These faults are staged by a cartScene, and not by the relay.
const (
	delayed fault = "delayed" // the request arrives after up to 100 ms
	late    fault = "late"    // the connection ends, and the request arrives after later ones
	last    fault = "last"    // the same, but it arrives after Close
)

// obstacle is what happens to one name of a cart.
type obstacle string

const (
	noObstacle   obstacle = "free names"
	heldName     obstacle = "held name"         // until the call waits for it
	brokenLock   obstacle = "broken lock"       // during the function; a rival then takes it
	lockedBefore obstacle = "row locked before" // the call, until a statement waits for it
	lockedDuring obstacle = "row locked during" // the function, likewise
)

// eachRequestOfACartFails gives each request of a call with five names each fault, with each
// obstacle. The seed chooses the name with the obstacle, the names that have a row, the delays, and
// a second fault among the requests that follow.
func (c Client) eachRequestOfACartFails(t *testing.T) {
	t.Parallel()
	const maxRequests = 10 // a waiter polls, so there can always be one more
	seed, _ := strconv.ParseUint(os.Getenv(seedEnv), 10, 64)
	obstacles := []obstacle{noObstacle, heldName, brokenLock, lockedBefore, lockedDuring}
	faults := []fault{last, late, lostReply, refused, lostRequest, delayed, swallowed, unheard}
	for i, o := range obstacles {
		for j, f := range faults {
			if testing.Short() && i != j {
				continue
			}
			t.Run(fmt.Sprint(o, ", ", f), func(t *testing.T) {
				t.Parallel()
				db, random := testserver.EmptyPostgres(t), rand.New(rand.NewPCG(seed, uint64(i*len(faults)+j)))
				createTables(t, db)
				for n, reached := 1, true; reached && n <= maxRequests; n++ {
					t.Run(fmt.Sprint("request ", n), func(t *testing.T) {
						reached = newCartScene(t, db, random, o, n, f).run(c) > n
					})
				}
			})
		}
	}
}

// cartScene is one call of WithLocks with faults. Its leases last an hour, so nothing that it leaves
// behind can expire unseen.
type cartScene struct {
	t        *testing.T
	db       *testserver.Postgres
	names    []string
	known    []string // the names that have a row before the call
	obstacle obstacle
	victim   int           // the index of the name with the obstacle
	faults   map[int]fault // by the number of the request
	delay    time.Duration
	arrival  int // the request before which a late one arrives; at the latest, it does after Close

	rival    fencelock.Locker
	blocker  *pgx.Conn   // locks the row
	heldBack chan []byte // the late request
	called   bool
	locking  atomic.Bool // blocker has locked the row
}

func newCartScene(t *testing.T, db *testserver.Postgres, random *rand.Rand, o obstacle, n int, f fault) *cartScene {
	s := &cartScene{
		t: t, db: db, names: cartOf("", 5), obstacle: o, victim: random.IntN(5),
		faults: map[int]fault{n: f}, delay: time.Duration(random.IntN(100)) * time.Millisecond,
		arrival: n + 1 + random.IntN(8), heldBack: make(chan []byte, 1),
	}
	s.faults[n+1+random.IntN(4)] = []fault{passed, lostRequest, lostReply}[random.IntN(3)]
	for i, name := range s.names {
		if random.IntN(2) == 0 || i == s.victim && o == lockedBefore {
			s.known = append(s.known, name)
		}
	}
	t.Logf("name %d has the obstacle, and the faults are %v", s.victim, s.faults)
	return s
}

// run plays the scene, and returns the number of its requests.
func (s *cartScene) run(c Client) int {
	t, r := s.t, newRelay(s.t, s.db.Addr())
	defer r.close()
	l := c.Lease(t, s.db.Via(r.addr())+c.Pooler, fencelock.TTL(time.Hour), pg.Schema("public"))
	testlock.Cycle(t, l, "connects")
	holder := s.setUp(c)

	wait, done := 15*time.Second, make(chan struct{})
	if s.has(swallowed, unheard) {
		wait = 2 * time.Second // only Wait ends a silent attempt within its TTL
	}
	var result, closed error
	r.reset(s.faultOf)
	go func() {
		defer close(done)
		result = fencelock.WithLocks(t.Context(), l, s.names, s.work, fencelock.Wait(wait))
		closed = l.(locktest.Locker).Close(testlock.Long(t))
	}()
	s.giveWay(holder, done)
	<-done
	s.deliverLateRequest()

	s.checkResult(result)
	assert.NoError(t, closed)
	assert.Empty(t, s.db.Strings("SELECT name FROM fencelock_locks WHERE owner IS NOT NULL AND holder <> 'rival'"))
	if s.obstacle == brokenLock && s.called {
		assert.Len(t, leased(s.db), 1, "the rival keeps its lease")
	}
	return len(r.reset(nil))
}

// setUp creates the rows and an obstacle that precedes the call. It returns the lock of a heldName.
func (s *cartScene) setUp(c Client) fencelock.Lock {
	s.db.Exec("DELETE FROM fencelock_locks")
	s.rival = c.Lease(s.t, s.db.URL(), fencelock.TTL(time.Hour), fencelock.Holder("rival"))
	for _, name := range s.known {
		testlock.Cycle(s.t, s.rival, name)
	}
	var err error
	s.blocker, err = pgx.Connect(s.t.Context(), s.db.URL())
	require.NoError(s.t, err)
	switch s.obstacle {
	case heldName:
		return testlock.Acquire(s.t, s.rival, s.names[s.victim])
	case lockedBefore:
		s.lockRow()
	}
	return nil
}

func (s *cartScene) lockRow() {
	const lock = "BEGIN; SELECT FROM fencelock_locks WHERE name LIKE 'fencelock/%02d%%' FOR UPDATE"
	_, err := s.blocker.Exec(s.t.Context(), fmt.Sprintf(lock, s.victim))
	assert.NoError(s.t, err)
	s.locking.Store(true)
}

// giveWay removes the obstacle once the call waits for it, or is done.
func (s *cartScene) giveWay(holder fencelock.Lock, done <-chan struct{}) {
	blocked := fmt.Sprintf("SELECT pid FROM pg_stat_activity WHERE %d = ANY (pg_blocking_pids(pid))", s.blocker.PgConn().PID())
	const queued = "SELECT name FROM fencelock_locks WHERE holder = 'rival' AND queue <> '{}'"
	testlock.Eventually(s.t, func() bool {
		select {
		case <-done:
			return true
		default:
			return s.locking.Load() && len(s.db.Strings(blocked)) > 0 || holder != nil && len(s.db.Strings(queued)) > 0
		}
	}, "the call waits or returns")
	assert.NoError(s.t, s.blocker.Close(s.t.Context()))
	if holder != nil {
		testlock.Release(s.t, holder)
	}
}

// work is the function of the call. It checks that nobody else can hold a name.
func (s *cartScene) work(ctx context.Context, tokens []fencelock.Token) error {
	s.called = true
	for i, name := range s.names {
		_, err := s.rival.TryAcquire(ctx, name)
		assert.ErrorIs(s.t, err, fencelock.ErrHeld, "name %d has a second holder", i)
		status, err := s.rival.(fencelock.Inspector).Status(ctx, name)
		assert.NoError(s.t, err)
		assert.Equal(s.t, tokens[i], status.Token, "name %d has another holder", i)
	}
	switch s.obstacle {
	case brokenLock:
		assert.NoError(s.t, s.rival.(fencelock.Breaker).Break(ctx, s.names[s.victim], tokens[s.victim]))
		_, err := s.rival.TryAcquire(ctx, s.names[s.victim])
		assert.NoError(s.t, err)
	case lockedDuring:
		s.lockRow()
	}
	return nil
}

func (s *cartScene) checkResult(err error) {
	recovers := !s.has(refused, swallowed, unheard) // the client repeats all other requests
	lost, isLoss := errors.AsType[*fencelock.LostError](err)
	switch {
	case errors.Is(err, fencelock.ErrHeld):
		assert.Equal(s.t, heldName, s.obstacle, "a false refusal: %v", err)
		assert.ErrorContains(s.t, err, strconv.Quote(s.names[s.victim]))
		assert.False(s.t, recovers, err)
	case isLoss:
		assert.Equal(s.t, brokenLock, s.obstacle, "a false loss: %v", err)
		assert.Equal(s.t, s.names[s.victim], lost.Name)
	case err != nil:
		assert.False(s.t, recovers || s.called, err)
	default:
		assert.True(s.t, s.called)
		assert.False(s.t, recovers && s.obstacle == brokenLock, "the loss was missed")
	}
}

func (s *cartScene) has(faults ...fault) bool {
	for _, f := range s.faults {
		if slices.Contains(faults, f) {
			return true
		}
	}
	return false
}

func (s *cartScene) faultOf(n int, request []byte) fault {
	if n == s.arrival && s.has(late) {
		s.deliverLateRequest()
	}
	switch s.faults[n] {
	case delayed:
		time.Sleep(s.delay)
		return passed
	case late, last:
		s.heldBack <- request
		return lostRequest
	}
	return s.faults[n]
}

// deliverLateRequest lets the server carry out the request that was held back, if there is one.
func (s *cartScene) deliverLateRequest() {
	select {
	case request := <-s.heldBack:
		assert.NoError(s.t, replay(testlock.Long(s.t), s.db.URL(), request))
	default:
	}
}

// replay sends a request on a new connection, and waits for its reply.
func replay(ctx context.Context, url string, request []byte) error {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	_, err = conn.PgConn().Conn().Write(request)
	for err == nil {
		var reply pgproto3.BackendMessage
		reply, err = conn.PgConn().ReceiveMessage(ctx)
		switch reply := reply.(type) {
		case *pgproto3.ErrorResponse:
			return errors.New(reply.Message)
		case *pgproto3.ReadyForQuery:
			return nil
		}
	}
	return err
}
