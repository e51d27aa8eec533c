package lease

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// AnswerLimit is how long a request may go unanswered. Without a limit, one such request would stop
// all callers of the name for good. A grant that takes longer than the TTL would have expired, and
// the minimum leaves time to connect and to log in. The engine applies the limit to Driver.Try, and
// a Queuer applies it to each of its requests.
func AnswerLimit(ttl time.Duration) time.Duration { return max(ttl, 10*time.Second) }

var errNoAnswer = errors.New("no answer")

// noAnswer is the error after AnswerLimit. The attempt is undone, and waiters make another one.
func noAnswer(ttl time.Duration) error {
	return Temporary(Delay{Cause: fmt.Errorf("%w within %v: %w", errNoAnswer, AnswerLimit(ttl), context.DeadlineExceeded)})
}

// awaitAnswer cancels request after AnswerLimit. It sets no deadline, because drivers take that for
// the end of the caller's patience.
func awaitAnswer(ctx context.Context, ttl time.Duration, request func(context.Context) error) error {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(AnswerLimit(ttl), cancel)
	err := request(limited)
	if inTime := timer.Stop(); !inTime && err != nil && ctx.Err() == nil {
		return noAnswer(ttl)
	}
	return err
}
