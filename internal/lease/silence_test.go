package lease

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheWaitForATurnCountsOnlyFromTheLastAnswer(t *testing.T) {
	const turn = time.Minute
	limit := AnswerLimit(ttl)
	for name, c := range map[string]struct {
		silentFrom time.Duration // the server answers the others until then
		want       time.Duration
	}{
		"NoAnswerAtAll":            {0, limit},
		"AnswersEndDuringTheWait":  {25 * time.Second, 25*time.Second + limit},
		"AnswersEndJustBeforeTurn": {turn - time.Second, turn - time.Second + limit},
		"OnlyItsRequestIsLost":     {time.Hour, turn + limit},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, s *server, l *Locker) {
				start := time.Now()
				s.on("try", func(ctx context.Context, r Request) error {
					done := AwaitTurn(ctx, func() time.Time { return start.Add(min(time.Since(start), c.silentFrom)) })
					_ = travel(ctx, turn)
					done()
					return hang(ctx, r)
				})
				_, err := l.TryAcquire(t.Context(), "a")
				require.ErrorIs(t, err, errNoAnswer)
				require.Equal(t, c.want, time.Since(start))
			})
		})
	}
}

// A driver may make its other requests wait in the same queue as its attempts.
func TestARequestThatIsNoAttemptMayAwaitItsTurn(t *testing.T) {
	require.NotPanics(t, func() { AwaitTurn(t.Context(), time.Now)() })
}
