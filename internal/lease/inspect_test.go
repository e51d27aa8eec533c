package lease

import (
	"context"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// inspected is a server with a fixed status. It notes the token that Break gets.
type inspected struct {
	*server
	status fencelock.Status
	err    error // of Status
	broken fencelock.Token
}

func (s *inspected) Status(context.Context, string) (fencelock.Status, error) {
	return s.status, s.err
}

func (s *inspected) Break(_ context.Context, _ string, first fencelock.Token) error {
	s.broken = first
	return nil
}

func TestBreakMapsOnlyPassedTokensToThePresentLease(t *testing.T) {
	const first, last = 100, 100 + maxPasses
	exclusive := fencelock.Status{Held: true, Token: first}
	for name, c := range map[string]struct {
		status      fencelock.Status
		given, want fencelock.Token
	}{
		"Earlier":        {exclusive, first - 1, first - 1},
		"FirstPass":      {exclusive, first + 1, first},
		"LastPass":       {exclusive, last, first},
		"BeyondTheBlock": {exclusive, last + 1, last + 1},
		"Shared":         {fencelock.Status{Held: true, Shared: 1, Token: first}, first + 1, first + 1},
		"Free":           {fencelock.Status{Token: first}, first + 1, first + 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &inspected{server: newServer(), status: c.status}
			require.NoError(t, newLocker(t, s).Break(t.Context(), "a", c.given), name)
			require.Equal(t, c.want, s.broken, name)
		})
	}
}

// Without the status, Break would send a passed token, which ends nothing, and report a success.
func TestBreakReturnsTheErrorOfItsStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &inspected{server: newServer(), err: io.EOF}
		require.ErrorIs(t, newLocker(t, s).Break(t.Context(), "a", 101), io.EOF)
		require.Zero(t, s.broken)
	})
}
