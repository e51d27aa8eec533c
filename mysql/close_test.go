package mysql_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestCloseFreesLocksAfterThePoolHasClosedItsIdleConnections(t *testing.T) {
	t.Parallel()
	s := database(t)
	for name, style := range styles {
		t.Run(name, func(t *testing.T) {
			db := dial(t, s.DSN())
			l := open(t, style, db, fencelock.TTL(time.Hour))
			testlock.Acquire(t, l, t.Name())
			db.SetMaxIdleConns(0)
			require.NoError(t, l.Close(long(t)))
			testlock.Cycle(t, open(t, style, dial(t, s.DSN())), t.Name())
		})
	}
}
