package mysql_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testsql"
	"github.com/fencelock/fencelock/mysql"
)

func TestOpenLease(t *testing.T) {
	t.Parallel()
	s := database(t)
	open := func(addr string, opts ...fencelock.Option) (testsql.Locker, error) {
		return mysql.OpenLease(connector(t, s.Via(addr)), opts...)
	}
	testsql.RunOpenLease(t, s.Addr(), open)

	_, err := mysql.OpenLease(nil)
	require.ErrorContains(t, err, "mysql.OpenLease: the connector is nil")
	_, err = open(s.Addr(), mysql.TablePrefix(strings.Repeat("x", 100))) // TestMain notices if this leaves a pool open
	require.ErrorContains(t, err, "mysql.OpenLease: option TablePrefix")
}
