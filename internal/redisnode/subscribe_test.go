package redisnode

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// inbox collects messages. The empty one after a reconnection is in it, too.
type inbox struct {
	mu       sync.Mutex
	messages []string
}

func (b *inbox) receive(message string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.messages = append(b.messages, message)
}

func (b *inbox) has(want ...string) func() bool {
	return func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return slices.Equal(b.messages, want)
	}
}

const channel = "a channel"

func TestSubscribeReturnsWhenTheServerKnowsIt(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	n := open(t, dial(t, s.Addr()))
	for i := range 50 {
		var b inbox
		stop, err := n.Subscribe(long(t), channel, b.receive)
		require.NoError(t, err)
		require.EqualValues(t, 1, s.Do("PUBLISH", channel, fmt.Sprint(i)))
		testlock.Eventually(t, b.has(fmt.Sprint(i)), "the message arrives")
		stop()
		stop()
		require.NoError(t, n.Wait(long(t)))
		testlock.Eventually(t, func() bool { return s.Do("PUBLISH", channel, "x") == int64(0) }, "the connection is closed")
	}
}

func TestSubscriptionsSurviveTheirConnection(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	n := open(t, dial(t, p.Addr()))
	var b inbox
	stop, err := n.Subscribe(long(t), channel, b.receive)
	require.NoError(t, err)
	p.Cut()
	p.Heal()
	testlock.Eventually(t, b.has(""), "an empty message says that others may have been missed")
	require.EqualValues(t, 1, s.Do("PUBLISH", channel, "x"))
	testlock.Eventually(t, b.has("", "x"), "messages arrive again")

	s.Restart()
	testlock.Eventually(t, b.has("", "x", ""), "also after a restart")
	stop()
	require.NoError(t, n.Wait(long(t)))
}

func TestASilentConnectionIsReplaced(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	n := open(t, dial(t, p.Addr(), defaultTimeouts))
	n.pingEvery = time.Second
	var b inbox
	stop, err := n.Subscribe(long(t), channel, b.receive)
	require.NoError(t, err)
	p.Drop(testserver.Both)
	require.Eventually(t, func() bool { return p.Conns() > 1 }, 10*pingEvery, 50*time.Millisecond, "a second connection")
	p.Heal()
	testlock.Eventually(t, func() bool { return !b.has()() }, "messages may have been missed")
	require.EqualValues(t, 1, s.Do("PUBLISH", channel, "x"))
	stop()
	require.NoError(t, n.Wait(long(t)))
}

func TestSubscribeReturnsTheServersError(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	n := open(t, dial(t, p.Addr()))
	n.pingEvery = clientTimeout
	ignore := func(string) {}

	p.Cut()
	_, err := n.Subscribe(long(t), channel, ignore)
	require.ErrorContains(t, err, "refused")
	p.Heal()

	s.Do("ACL", "SETUSER", "default", "resetchannels", "&good*")
	_, err = n.Subscribe(long(t), "bad", ignore)
	require.ErrorContains(t, err, "NOPERM")
	stop, err := n.Subscribe(long(t), "good channel", ignore)
	require.NoError(t, err)
	stop()

	p.Drop(testserver.Both)
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	start := time.Now()
	_, err = n.Subscribe(ctx, "good too", ignore)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Less(t, time.Since(start), clientTimeout/2)
	p.Cut() // ends the handshake that hangs
	require.NoError(t, n.Wait(long(t)))
}
