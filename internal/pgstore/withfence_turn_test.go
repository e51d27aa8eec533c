package pgstore

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

func TestAFenceThatGetsNoTurnBeginsNoTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		call, err := NewFenceCall("pg.WithFence", []string{"a"}, []fencelock.Token{1}, nil, option.Of[string]("isolation"))
		require.NoError(t, err)
		pool := new(int)
		for range 2 { // one runs, and one waits on the server
			go WithFences(t.Context(), call, pool, 0, func(ctx context.Context, _ GuardedTx) error {
				<-ctx.Done()
				return ctx.Err()
			})
		}
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err = WithFences(ctx, call, pool, 0, func(context.Context, GuardedTx) error {
			t.Error("the call has begun a transaction")
			return nil
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}
