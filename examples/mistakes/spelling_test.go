package mistakes

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

func openWallets(t *testing.T) (*testserver.MySQL, *sql.DB) {
	server := testserver.SharedMySQL(t).NewDatabase(t)
	db, err := sql.Open("mysql", server.DSN())
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	require.NoError(t, mysql.Migrate(t.Context(), db))
	server.Exec(`CREATE TABLE wallets (
		id      varchar(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci PRIMARY KEY,
		balance bigint NOT NULL DEFAULT 0)`)
	return server, db
}

func addOne(balance int64) int64 { return balance + 1 }

// A deposit with another spelling arrives between the read and the write of a deposit into "a7".
func TestOnlyTheStoredIDGivesARowOneLock(t *testing.T) {
	asTyped := func(_ context.Context, _ *sql.DB, typed string) (string, error) { return typed, nil }
	lowered := func(_ context.Context, _ *sql.DB, typed string) (string, error) { return strings.ToLower(typed), nil }
	spellings := []string{"A7", "á7", "a7 "}
	server, db := openWallets(t)
	for name, c := range map[string]struct {
		toID    func(context.Context, *sql.DB, string) (string, error)
		missing bool
		loses   []string
	}{
		"the typed text":             {toID: asTyped, loses: spellings},
		"lower case":                 {toID: lowered, loses: []string{"á7", "a7 "}},
		"the stored id":              {toID: storedID},
		"no row, and the typed text": {toID: storedOrTypedID, missing: true, loses: spellings},
		"no row, and an insert":      {toID: storedOrNewID, missing: true},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := testlock.Long(t)
			deposit := func(typed string, change func(int64) int64) error {
				id, err := c.toID(ctx, db, typed)
				require.NoError(t, err)
				return changeBalance(ctx, db, id, change, fencelock.Wait(0))
			}
			var lost []string
			for _, other := range spellings {
				server.Exec("DELETE FROM wallets")
				if !c.missing {
					server.Exec("INSERT INTO wallets (id) VALUES ('a7')")
				}
				var second error
				require.NoError(t, deposit("a7", func(balance int64) int64 {
					second = deposit(other, addOne)
					return balance + 1
				}))
				if errors.Is(second, fencelock.ErrHeld) {
					second = deposit(other, addOne)
				}
				require.NoError(t, second)
				if server.Strings("SELECT SUM(balance) FROM wallets")[0] != "2" {
					lost = append(lost, other)
				}
			}
			require.Equal(t, c.loses, lost)
		})
	}
}

func TestRacingRequestsAgreeOnTheIDOfANewRow(t *testing.T) {
	ctx := testlock.Long(t)
	server, db := openWallets(t)
	for wallet := range 30 {
		var requests sync.WaitGroup
		for _, spelling := range []string{"a%d", "A%d", "á%d", "a%d "} {
			requests.Go(func() {
				id, err := storedOrNewID(ctx, db, fmt.Sprintf(spelling, wallet))
				if assert.NoError(t, err) {
					assert.NoError(t, changeBalance(ctx, db, id, addOne))
				}
			})
		}
		requests.Wait()
	}
	require.Equal(t, []string{"4"}, server.Strings("SELECT DISTINCT balance FROM wallets"))
}
