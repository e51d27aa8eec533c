package sql

import (
	"context"
	"database/sql"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// openMySQLPage returns a new database with the tables and rows of docs/mysql.md.
func openMySQLPage(t *testing.T) *sql.DB {
	server := testserver.SharedMySQL(t).NewDatabase(t)
	db, err := sql.Open("mysql", server.DSN())
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	require.NoError(t, mysql.Migrate(t.Context(), db))
	for statement := range strings.Lines(blocks(t, "../../docs/mysql.md", "sql")[0]) {
		if !strings.Contains(statement, "billing") { // the service's user
			server.Exec(strings.ReplaceAll(statement, "shop.", ""))
		}
	}
	return db
}

func execute(t *testing.T, db *sql.DB, statement string) {
	t.Helper()
	_, err := db.ExecContext(t.Context(), statement)
	require.NoError(t, err)
}

func queryInt(t *testing.T, db *sql.DB, query string) (n int) {
	t.Helper()
	require.NoError(t, db.QueryRowContext(t.Context(), query).Scan(&n))
	return n
}

// addWithTwoSpellings converts the text of a request to the type of id that the listing takes, as a
// handler would. So it loses updates with a listing that takes a string.
func addWithTwoSpellings[Client any, ID string | int64](
	t *testing.T, db *sql.DB, client Client, add func(context.Context, Client, ID, int64) error,
) {
	execute(t, db, "INSERT INTO invoices (id, total) VALUES (42, 0)")
	var requests sync.WaitGroup
	for _, text := range []string{"42", "042"} {
		var id sql.Null[ID]
		require.NoError(t, id.Scan(text))
		requests.Go(func() {
			for range 50 {
				assert.NoError(t, add(testlock.Long(t), client, id.V, 1))
			}
		})
	}
	requests.Wait()
	require.Equal(t, 100, queryInt(t, db, "SELECT total FROM invoices WHERE id = 42"))
}

func TestTwoSpellingsOfAnIDLoseNoUpdate(t *testing.T) {
	t.Parallel()
	t.Run("pg", func(t *testing.T) {
		pool, db := openPostgres(t)
		addWithTwoSpellings(t, db, pool, addToInvoice)
	})
	t.Run("GORM", func(t *testing.T) {
		_, db := openPostgres(t)
		orm, err := gorm.Open(postgres.New(postgres.Config{Conn: db}))
		require.NoError(t, err)
		addWithTwoSpellings(t, db, orm, addWithGORM)
	})
	t.Run("mysql", func(t *testing.T) {
		db := openMySQLPage(t)
		addWithTwoSpellings(t, db, db, addToInvoiceMySQL)
	})
}

// In a text column, MySQL finds both '42' and '042' for the number 42.
func TestTheIDsOfTheMySQLPageAreBigints(t *testing.T) {
	t.Parallel()
	require.Equal(t, 2, queryInt(t, openMySQLPage(t), `SELECT count(*) FROM information_schema.columns
		WHERE table_schema = DATABASE() AND table_name IN ('invoices', 'carts') AND column_name = 'id' AND data_type = 'bigint'`))
}
