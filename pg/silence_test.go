package pg_test

import (
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testpg"
)

func TestSilence(t *testing.T) {
	t.Parallel()
	testpg.RunSilence(t, pgxClient)
}

func TestAWaitingSessionSurvivesASwallowedRequest(t *testing.T) {
	t.Parallel()
	eachStyle(t, func(t *testing.T, style string) {
		t.Parallel()
		testpg.SwallowEachRequest(t, func(t testing.TB, url string, opts ...fencelock.Option) fencelock.Locker {
			return locker(t, style, connect(t, url, noCancel), opts...)
		})
	})
}
