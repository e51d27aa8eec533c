package mysql_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

// Break finds the holder's session, which releases the lock and takes another before the KILL.
func TestALateKillSparesASessionThatHoldsAnotherName(t *testing.T) {
	t.Parallel()
	s := database(t)
	holder := open(t, mysql.NewAdvisory, dial(t, s.DSN()), fencelock.TTL(time.Hour))
	first := acquire(t, holder, t.Name())
	var second fencelock.Lock
	db, sp := spyOn(t, s.DSN())
	sp.set(func(_ *spyConn, text string, send func() error) (err error) {
		if strings.HasPrefix(text, "KILL") {
			sp.set(nil)
			assert.NoError(t, first.Release(long(t)))
			if second, err = holder.TryAcquire(long(t), t.Name()+"2"); err != nil {
				return err
			}
		}
		return send()
	})
	require.NoError(t, open(t, mysql.NewAdvisory, db).Break(long(t), t.Name(), first.Token()))
	require.NotNil(t, second)
	require.Len(t, s.Strings("SELECT DISTINCT locker FROM fencelock_locks"), 1, "one session must have had both locks")
	release(t, second)
}

// The lock may have changed hands since the caller saw its token. After a restore, that token can
// also be ahead of the counter.
func TestBreakSparesAHolderWithAnotherToken(t *testing.T) {
	t.Parallel()
	db := dial(t, database(t).DSN())
	for style, create := range styles {
		name := t.Name() + style // all databases share the names of GET_LOCK
		l := open(t, create, db, fencelock.TTL(time.Hour))
		earlier := cycle(t, l, name)
		held := acquire(t, l, name)
		require.NoError(t, l.Break(long(t), name, earlier), style)
		require.Error(t, l.Break(long(t), name, 2*held.Token()), style)
		release(t, held)
	}
}
