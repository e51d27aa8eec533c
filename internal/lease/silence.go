package lease

import (
	"context"
	"errors"
	"fmt"
	"sync"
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

// awaitAnswer cancels request after AnswerLimit, but see AwaitTurn. It sets no deadline, because
// drivers take that for the end of the caller's patience.
func awaitAnswer(ctx context.Context, ttl time.Duration, request func(context.Context) error) error {
	s := &silence{since: time.Now()}
	limited, cancel := context.WithCancel(context.WithValue(ctx, silenceKey{}, s))
	defer cancel()
	s.mu.Lock()
	s.timer = time.AfterFunc(AnswerLimit(ttl), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.updateLocked()
		if left := AnswerLimit(ttl) - time.Since(s.since); left > 0 && limited.Err() == nil {
			s.timer.Reset(left)
		} else {
			cancel()
		}
	})
	s.mu.Unlock()
	defer s.timer.Stop()
	err := request(limited)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return noAnswer(ttl)
	}
	return err
}

type silenceKey struct{}

// silence is the time for which an attempt has had no answer.
type silence struct {
	mu         sync.Mutex
	timer      *time.Timer
	since      time.Time
	lastAnswer func() time.Time // nil unless the attempt waits for its turn
}

func (s *silence) updateLocked() {
	if s.lastAnswer == nil {
		return
	}
	if last := s.lastAnswer(); last.After(s.since) {
		s.since = last
	}
}

// AwaitTurn tells the engine that the attempt of ctx waits behind other requests of the driver, until
// done is called. lastAnswer returns when the server last answered one of those. AnswerLimit counts
// from then, so a burst does not fail while the server works it off, and ends if the server is silent.
func AwaitTurn(ctx context.Context, lastAnswer func() time.Time) (done func()) {
	s, ok := ctx.Value(silenceKey{}).(*silence)
	if !ok {
		return func() {}
	}
	set := func(f func() time.Time) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.updateLocked()
		s.lastAnswer = f
	}
	set(lastAnswer)
	return func() { set(nil) }
}
