package sqlkit

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

// unconfirmedCounter sets its counter, but the first time it returns err, too.
type unconfirmedCounter struct {
	memory
	err error
}

func (c *unconfirmedCounter) Set(ctx context.Context, old, next int64) (bool, error) {
	done, _ := c.memory.Set(ctx, old, next)
	err := c.err
	c.err = nil
	return done, err
}

// A token whose write may be lost could be given out again.
func TestOptimisticGivesNoTokenIfItsWriteFails(t *testing.T) {
	failure := errors.New("the commit was not confirmed")
	token, err := Optimistic(t.Context(), &unconfirmedCounter{err: failure})
	require.ErrorIs(t, err, failure)
	require.Zero(t, token)
}
