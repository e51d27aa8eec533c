package elect

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

func TestAnUnansweredAttemptDoesNotCountAsTheFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, denied := mem.NewServer(), errors.New("wrong password")
		locker := open(t, server)
		locker.Link().BlackHole()
		defer time.AfterFunc(time.Minute, func() {
			server.Fail(denied)
			locker.Link().Heal()
		}).Stop()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		require.ErrorIs(t, New(locker, "a").Run(ctx, ignore), denied)
	})
}

func TestTheBackoffStartsAgainAfterALongTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		terms, ended := 0, time.Now()
		lead := func(ctx context.Context, token fencelock.Token) error {
			require.LessOrEqual(t, time.Since(ended), minPause)
			if terms++; terms == 5 {
				return nil
			}
			time.Sleep(2 * maxPause)
			server.Expire("a")
			defer func() { ended = time.Now() }()
			return untilDone(ctx, token)
		}
		require.NoError(t, New(open(t, server), "a").Run(t.Context(), lead))
	})
}
