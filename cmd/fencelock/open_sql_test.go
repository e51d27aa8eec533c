//go:build unix

package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Without autocommit, the server would undo a grant as soon as its connection ends.
func TestAMySQLLeaseOutlastsANewDefaultOfAutocommit(t *testing.T) {
	t.Parallel()
	s := testserver.StartMySQL(t)
	proxy := testserver.NewProxy(t, s.Addr())
	connect := func(url string) backend {
		b, err := open(url, &output{}, fencelock.TTL(time.Hour))
		require.NoError(t, err)
		t.Cleanup(func() { _ = b.close(context.Background(), closeWait) })
		return b
	}
	direct := mysqlURL(t, "mysql", s)
	rival := connect(direct + "?autocommit=1")
	_, err := rival.migrate(testlock.Long(t), "")
	require.NoError(t, err)
	for _, query := range []string{"", "?autocommit=0", "?AUTOCOMMIT=0"} {
		s.Exec("SET GLOBAL autocommit = 1")
		b, name := connect(strings.Replace(direct, s.Addr(), proxy.Addr(), 1)+query), "n"+query
		testlock.Cycle(t, b, name)

		s.Exec("SET GLOBAL autocommit = 0")
		proxy.Retarget(s.Addr()) // closes the connections
		testlock.Acquire(t, b, name)
		proxy.Retarget(s.Addr())
		_, err = rival.TryAcquire(testlock.Long(t), name)
		require.ErrorIs(t, err, fencelock.ErrHeld, query)
	}
}
