package mongo

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestCloseFreesALockWhoseCallerHasEndedItsSession(t *testing.T) {
	locks := migrated(t, shared(t))
	l := open(t, locks, fencelock.TTL(time.Hour))
	ctx, session := inSession(t, locks)
	_, err := l.Acquire(ctx, "n")
	require.NoError(t, err)
	session.EndSession(ctx)
	require.NoError(t, l.Close(ctx))
	testlock.Try(t, open(t, locks), "n")
}
