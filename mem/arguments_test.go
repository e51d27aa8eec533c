package mem

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestArgumentsOfTheLockerMayBeReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer()
		testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
			l, err := New(s, opts...)
			testlock.Open(t, l, err).Link().Jitter(time.Millisecond) // so that a call can be interrupted
			return l
		})
	})
}

func TestArgumentsOfTheFenceMayBeReused(t *testing.T) {
	testargs.RunFence(t, testargs.Name(), NewFence().Admit)
}

func TestTheFenceRefusesTheNamesThatRealOnesRefuse(t *testing.T) {
	ctx, fence := t.Context(), NewFence()
	write := func() error {
		t.Error("the write has run")
		return nil
	}
	testargs.RequireValidName(t, func(name string) error { return fence.Admit(ctx, name, 1) })
	testargs.RequireValidName(t, func(name string) error { return fence.Write(ctx, name, 1, write) })
	testargs.RequireValidName(t, func(name string) error { return fence.WriteOnce(ctx, name, 1, write) })
}

func TestArgumentsOfTheTokenSourceMayBeReused(t *testing.T) {
	testargs.RunTokens(t, NewTokens())
}

func TestArgumentsOfStealMayBeReused(t *testing.T) {
	var buf testargs.Buffer
	s := NewServer()
	s.Steal(buf.String("a"), time.Hour)
	buf.Overwrite()
	require.Equal(t, []string{"a"}, s.Held())
}
