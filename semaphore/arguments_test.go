package semaphore_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/semaphore"
)

func TestArgumentsOfTheSemaphoreMayBeReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		l, err := mem.New(server)
		testlock.Open(t, l, err)
		var buf testargs.Buffer
		s := semaphore.New(l, 1)
		testlock.Acquire(t, s, buf.String("a"))
		_, tried := s.TryAcquire(t.Context(), buf.String("a"))
		_, waited := s.Acquire(t.Context(), buf.String("a"), fencelock.Wait(time.Second))
		buf.Overwrite()
		require.Contains(t, server.Held(), "a/semaphore/0")
		testargs.RequireHeld(t, tried, "a")
		testargs.RequireHeld(t, waited, "a")
	})
}
