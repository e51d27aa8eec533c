package redis_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Readers wait only for a writer that listens.
func TestAWriterGetsItsTurnSoonAfterAFailedSubscription(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	readers := open(t, dial(t, s.Addr()))
	first := acquire(t, readers, "n", fencelock.Shared())
	p.Cut()
	got := wants(t, s, open(t, split{dial(t, s.Addr()), dial(t, p.Addr())}), "n")
	p.Heal()
	eventually(t, func() bool {
		lock, err := readers.TryAcquire(long(t), "n", fencelock.Shared())
		if err == nil {
			_ = lock.Release(long(t))
		}
		return errors.Is(err, fencelock.ErrHeld)
	}, "new readers wait behind the writer")
	release(t, first)
	release(t, receive(t, got))
}

func TestAFrozenWriterDoesNotKeepReadersOut(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	readers := open(t, dial(t, s.Addr()), fencelock.TTL(time.Hour))
	first := acquire(t, readers, "n", fencelock.Shared())
	writer := testserver.StartWorker(t, "hold", s.Addr(), "n", "20s")
	eventually(t, func() bool {
		entry, _ := s.Do("LINDEX", queueOf("fencelock/n"), "-1").(string)
		return strings.Contains(entry, " listen ")
	}, "the writer queues")
	writer.Pause()
	_, err := readers.TryAcquire(long(t), "n", fencelock.Shared())
	require.ErrorIs(t, err, fencelock.ErrHeld, "its TTL is not over")
	stepClock(t, s, 21*time.Second)
	release(t, try(t, readers, "n", fencelock.Shared()))

	writer.Resume()
	release(t, first)
	require.NotEmpty(t, writer.Line(), "it has the lock after all")
	writer.Wait()
}

// A release reserves the lock for the first reader in the queue, which has not asked for it yet.
func TestAWaitingReaderKeepsNoOtherReaderOut(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	l := open(t, dial(t, s.Addr()))
	lock := acquire(t, l, "n")
	got := wants(t, s, open(t, dial(t, p.Addr())), "n", fencelock.Shared())
	p.Freeze(testserver.Both)
	defer p.Heal()
	release(t, lock)
	second := try(t, l, "n", fencelock.Shared())
	p.Heal()
	first := receive(t, got)
	require.Equal(t, first.Token(), second.Token())
	require.Greater(t, first.Token(), lock.Token())
	release(t, first)
	release(t, second)
}
