package mysql_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/mysql"
)

func TestPruneNamesItsMissingGrantsBeforeANameIsOld(t *testing.T) {
	t.Parallel()
	for _, table := range []string{"fencelock_locks", "fencelock_rows", "fencelock_fences"} {
		t.Run(table, func(t *testing.T) {
			s := database(t)
			db := dial(t, s.DSN(), asPruner(t, s))
			user := s.Strings("SELECT DATABASE()")[0]
			s.Exec("REVOKE SELECT, DELETE ON " + table + " FROM " + user)

			_, err := mysql.Prune(long(t), db)
			require.ErrorContains(t, err, "command denied")
			_, grant, _ := strings.Cut(err.Error(), "as an administrator, run ")
			require.Contains(t, grant, table)
			s.Exec(grant)

			require.NoError(t, mysql.WithTxLock(long(t), dial(t, s.DSN()), "x", nothing))
			s.Exec("UPDATE fencelock_locks SET token = 1, expires_at = 1")
			n, err := mysql.Prune(long(t), db)
			require.NoError(t, err)
			require.EqualValues(t, 1, n)
			for _, emptied := range []string{"fencelock_locks", "fencelock_rows", "fencelock_fences"} {
				require.Equal(t, []string{"0"}, s.Strings("SELECT COUNT(*) FROM "+emptied), emptied)
			}
		})
	}
}
