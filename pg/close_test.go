package pg_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestCloseFreesLocksWhileThePoolStillWorks(t *testing.T) {
	t.Parallel()
	s := database(t)
	for style, newLocker := range styles {
		t.Run(style, func(t *testing.T) {
			ctx, signal := context.WithCancel(t.Context())
			defer signal()
			pool, err := pgxpool.New(ctx, s.URL())
			require.NoError(t, err)
			t.Cleanup(pool.Close)
			l, err := newLocker(pool, fencelock.TTL(time.Hour))
			testlock.Acquire(t, testlock.Open(t, l, err), style)
			signal()
			pool.Reset()
			require.NoError(t, l.Close(testlock.Long(t)))
			next, err := newLocker(pool)
			testlock.Cycle(t, testlock.Open(t, next, err), style)
		})
	}
}
