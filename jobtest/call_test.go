package jobtest_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/jobtest"
)

func TestCallFailsIfItsCtxHasEnded(t *testing.T) {
	t.Parallel()
	failure := newRedisStore(t).failure(t, func(ctx context.Context, p *jobtest.Process) error {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		return p.Call(ctx, func() error { panic("the fake was reached") })
	})
	require.Contains(t, failure, "fails even if it runs alone: context canceled")
}

func TestCallReturnsTheErrorOfItsFakeAndDoesNotOutliveItsTrial(t *testing.T) {
	t.Parallel()
	var process *jobtest.Process
	failure := newRedisStore(t).failure(t, func(ctx context.Context, p *jobtest.Process) error {
		process = p
		return p.Call(ctx, func() error { return assert.AnError })
	})
	require.Contains(t, failure, "fails even if it runs alone: "+assert.AnError.Error())
	require.Error(t, process.Call(t.Context(), func() error { panic("the fake was reached") }))
}
