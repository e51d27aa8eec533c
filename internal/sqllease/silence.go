package sqllease

import (
	"context"
	"fmt"
	"time"

	"github.com/fencelock/fencelock/internal/lease"
)

// Silence is the error of a request that has had no answer for this long.
type Silence time.Duration

func (s Silence) Error() string { return fmt.Sprintf("no answer within %v", time.Duration(s)) }

// Within calls request, and cancels it after limit. Its error is a [Silence] then, which is marked so
// that the engine undoes the attempt, and a waiter makes another one.
func Within(ctx context.Context, limit time.Duration, request func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := request(limited)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return lease.Temporary(lease.Delay{Cause: Silence(limit)})
	}
	return err
}
