package sql

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Both settings are allowed by docs/postgres.md. Each sends a plain SELECT to the standby, at least
// on a connection that has not written yet.
func TestATokenInTheRowNeverReadsALaggingStandbyBehindPgpool(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	for _, setting := range []string{"trans_transaction", "always"} {
		t.Run(setting, func(t *testing.T) {
			pair := testserver.PostgresPair(t)
			pair.Primary.Exec(orders + "; GRANT ALL ON orders TO PUBLIC")
			pair.Primary.Exec("INSERT INTO orders (id, total) VALUES (1, 100)")
			pair.WaitSynced()
			url := testserver.Pgpool(t, pair, "disable_load_balance_on_write = '"+setting+"'")
			pair.Link.Freeze(testserver.ToClient)
			defer pair.Link.Heal()
			testBehindALaggingStandby(t, pair.Primary, url)
		})
	}
}

// testBehindALaggingStandby needs a standby that has only order 1, with a total of 100.
func testBehindALaggingStandby(t *testing.T, primary *testserver.Postgres, url string) {
	ctx := testlock.Long(t)

	// Each holder has a pool of its own, as a process would.
	holder := func(t *testing.T, id int64, token fencelock.Token) pgOrder {
		return pgOrder{poolOfOrders(t, url), id, token}
	}

	t.Run("no increment is lost", func(t *testing.T) {
		for _, token := range []fencelock.Token{33, 34, 35} {
			order := holder(t, 1, token)
			total, err := order.admitAndRead(ctx)
			require.NoError(t, err)
			require.NoError(t, order.setTotal(ctx, total+1))
		}
		require.Equal(t, []string{"103"}, primary.Strings("SELECT total FROM orders WHERE id = 1"))
	})

	t.Run("a stale holder gets ErrStale for a row that the standby lacks", func(t *testing.T) {
		primary.Exec("INSERT INTO orders (id, fence_token) VALUES (2, 34)")
		stale := &fencelock.StaleError{Name: "orders/2", Have: 33, Want: 34}
		require.Equal(t, stale, holder(t, 2, 33).admit(ctx))
		require.Equal(t, stale, holder(t, 2, 33).setTotal(ctx, 1))
	})

	t.Run("a plain SELECT does read the standby", func(t *testing.T) {
		const query = "SELECT total FROM orders WHERE id = 1"
		var total int64
		require.NoError(t, holder(t, 1, 36).pool.QueryRow(ctx, query).Scan(&total))
		require.EqualValues(t, 100, total)
	})
}
