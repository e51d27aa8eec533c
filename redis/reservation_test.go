package redis_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// portedTTL is typical of a service whose former library did not renew its locks.
const portedTTL = 15 * time.Minute

// stoppedWaiter queues a process for the lock n, and stops it. It stays subscribed.
func stoppedWaiter(t *testing.T, s *testserver.Redis) *testserver.Worker {
	t.Helper()
	before := waiting(s, "fencelock/n")
	w := testserver.StartWorker(t, "hold", s.Addr(), "n", portedTTL.String())
	eventually(t, func() bool { return waiting(s, "fencelock/n") == before+1 }, "the waiter queues")
	w.Pause()
	return w
}

func TestStoppedWaitersCostAtMostTheDefaultTTL(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]fencelock.Option{"Writer": nil, "Reader": {fencelock.Shared()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			l := open(t, dial(t, s.Addr()), fencelock.TTL(portedTTL))
			lock := acquire(t, l, "n")
			first := stoppedWaiter(t, s)
			stoppedWaiter(t, s)
			release(t, lock)
			stepClock(t, s, 31*time.Second)
			release(t, try(t, l, "n", opts...))
			lock = try(t, l, "n", opts...) // the second waiter has lost its place, too

			first.Resume() // to the message of a reservation that has expired
			eventually(t, func() bool { return queued(s, "fencelock/n") == 1 }, "it queues again")
			release(t, lock)
			require.NotEmpty(t, first.Line())
			first.Wait()
		})
	}
}

func TestAWaiterBehindAStoppedOneIsServed(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	lock := acquire(t, open(t, dial(t, s.Addr())), "n")
	stoppedWaiter(t, s)
	got := wants(t, s, open(t, dial(t, s.Addr())), "n")
	release(t, lock)
	stepClock(t, s, 31*time.Second)
	release(t, receive(t, got))
}

// A waiter that gets tokens counts on its whole TTL, and needs no round trip.
func TestOnlyAHandOverOfTheWholeTTLCarriesTokens(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := dial(t, s.Addr())
	messages := client.PSubscribe(long(t), "*")
	defer messages.Close()
	_, err := messages.Receive(long(t))
	require.NoError(t, err)
	tokensOfHandOver := func(opts ...fencelock.Option) []string {
		lock := acquire(t, open(t, client), "n")
		got := wants(t, s, open(t, client), "n", opts...)
		release(t, lock)
		release(t, receive(t, got))
		m, failed := messages.ReceiveMessage(long(t))
		require.NoError(t, failed)
		return strings.Fields(m.Payload)[1:]
	}
	require.Len(t, tokensOfHandOver(), 2, "the default TTL")
	require.Empty(t, tokensOfHandOver(fencelock.TTL(30*time.Second+time.Millisecond)))
}

func TestALiveWaiterTurnsItsReservationIntoTheWholeTTL(t *testing.T) {
	t.Parallel()
	for name, disturb := range map[string]func(commands, messages *testserver.Proxy){
		"Nearby":      func(_, _ *testserver.Proxy) {},
		"MessageLost": func(_, messages *testserver.Proxy) { messages.Drop(testserver.ToClient) },
		"TwoSecondsAway": func(commands, messages *testserver.Proxy) {
			commands.Delay(testserver.ToServer, 2*time.Second, 0)
			messages.Delay(testserver.ToClient, 2*time.Second, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && name == "TwoSecondsAway" {
				t.Skip("long: make test-long runs it")
			}
			t.Parallel()
			s := testserver.StartRedis(t)
			commands, messages := testserver.NewProxy(t, s.Addr()), testserver.NewProxy(t, s.Addr())
			// Without a holder's text there is no early renewal, which would hide a short expiry.
			waiter := open(t, split{dial(t, commands.Addr()), dial(t, messages.Addr())},
				fencelock.TTL(portedTTL), fencelock.Holder(""))
			lock := acquire(t, open(t, dial(t, s.Addr())), "n")
			got := wants(t, s, waiter, "n")
			behind := wants(t, s, open(t, dial(t, s.Addr())), "n")
			disturb(commands, messages)
			release(t, lock)

			next := receive(t, got)
			require.Empty(t, behind, "the waiter has kept its turn")
			require.Greater(t, next.Valid(), portedTTL-time.Minute)
			require.Greater(t, s.Do("PTTL", "fencelock/n"), next.Valid().Milliseconds())
			commands.Delay(testserver.Both, 0, 0)
			messages.Cut()
			release(t, next)
			release(t, receive(t, behind))
		})
	}
}
