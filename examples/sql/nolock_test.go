package sql

import (
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestASaleWithoutALockGivesEachCustomerOneCoupon(t *testing.T) {
	t.Parallel()
	statements := blocks(t, page, "sql")
	t.Run("PostgreSQL", func(t *testing.T) {
		sellCoupons(t, "pgx", testserver.SharedPostgres(t).NewDatabase(t).URL(), statements[0])
	})
	t.Run("MySQL", func(t *testing.T) {
		sellCoupons(t, "mysql", testserver.SharedMySQL(t).NewDatabase(t).DSN(), statements[1])
	})
}

// sellCoupons runs campaigns that have as many coupons as customers. Each customer clicks twice.
func sellCoupons(t *testing.T, driver, address, statement string) {
	const campaigns, customers = 10, 10
	db, err := sql.Open(driver, address)
	require.NoError(t, err)
	defer db.Close()
	db.SetMaxIdleConns(2 * customers)
	_, err = db.Exec(`CREATE TABLE coupons (id serial PRIMARY KEY, campaign bigint NOT NULL,
		customer bigint, UNIQUE (campaign, customer))`)
	require.NoError(t, err)

	for campaign := range campaigns {
		for range customers {
			_, err = db.Exec(fmt.Sprintf("INSERT INTO coupons (campaign) VALUES (%d)", campaign))
			require.NoError(t, err)
		}
		var sold atomic.Int64
		var clicks sync.WaitGroup
		for click := range 2 * customers {
			clicks.Go(func() {
				result, err := db.Exec(statement, click/2, campaign)
				if err != nil {
					assert.Regexp(t, "(?i)duplicate", err.Error())
					return
				}
				rows, err := result.RowsAffected()
				assert.NoError(t, err)
				sold.Add(rows)
			})
		}
		clicks.Wait()
		require.EqualValues(t, customers, sold.Load(), "the buyers who were told yes")
	}
	var unsold int
	row := db.QueryRow("SELECT COUNT(*) FROM coupons WHERE customer IS NULL")
	require.NoError(t, row.Scan(&unsold))
	require.Zero(t, unsold)
}
