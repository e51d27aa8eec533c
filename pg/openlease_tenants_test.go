package pg_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// newUser returns a user that may lock in these schemas. Its password is its name.
func newUser(db *testserver.Postgres, schemas ...string) string {
	user := "u_" + strings.ToLower(rand.Text())
	db.Exec("CREATE ROLE " + user + " LOGIN PASSWORD '" + user + "'")
	for _, schema := range schemas {
		db.Exec("GRANT USAGE ON SCHEMA " + schema + " TO " + user)
		db.Exec("GRANT SELECT, INSERT, UPDATE ON " + schema + ".fencelock_locks TO " + user)
	}
	return user
}

func configAs(t *testing.T, db *testserver.Postgres, user string) *pgxpool.Config {
	config, err := pgxpool.ParseConfig(db.URL())
	require.NoError(t, err)
	config.ConnConfig.User, config.ConnConfig.Password = user, user
	return config
}

// The leader needs the Locker's connection, because the server refuses the next login.
func TestATenantWithoutTablesDoesNotCostAnotherTenantItsLock(t *testing.T) {
	t.Parallel()
	db := tenants(t)
	user := newUser(db, "a", "b")
	db.Exec("CREATE SCHEMA unmigrated AUTHORIZATION " + user)
	config := configAs(t, db, user)
	perTenant(config)
	observer, results := renewals()
	l, err := pg.OpenLease(config, fencelock.TTL(time.Hour), observer)
	testlock.Open(t, l, err)
	leader, err := l.Acquire(asTenant(t, "a"), "leader")
	require.NoError(t, err)
	require.NoError(t, testlock.Once(asTenant(t, "b"), l, "n"))

	db.Exec("DROP SCHEMA b CASCADE; ALTER ROLE " + user + " CONNECTION LIMIT 0")
	for _, schema := range []string{"b", "unmigrated", "public"} { // dropped, empty and denied
		require.Error(t, testlock.Once(asTenant(t, schema), l, "n"))
		renew(t, leader, results)
	}
}

func TestATenantsRoleWithoutRightsDoesNotCostAnotherTenantItsLock(t *testing.T) {
	t.Parallel()
	db := tenants(t)
	user, powerless := newUser(db, "a"), newUser(db)
	db.Exec("GRANT " + powerless + " TO " + user)
	config := configAs(t, db, user)
	config.PrepareConn = func(ctx context.Context, c *pgx.Conn) (bool, error) {
		role, _ := ctx.Value(tenantKey{}).(string)
		_, err := c.Exec(ctx, "SET ROLE "+cmp.Or(role, "NONE"))
		return true, err
	}
	observer, results := renewals()
	l, err := pg.OpenLease(config, pg.Schema("a"), fencelock.TTL(time.Hour), observer)
	leader := testlock.Acquire(t, testlock.Open(t, l, err), "leader")

	db.Exec("ALTER ROLE " + user + " CONNECTION LIMIT 0")
	require.ErrorContains(t, testlock.Once(asTenant(t, powerless), l, "n"), "denied")
	renew(t, leader, results)
}

func TestALockerWithoutTenantsReplacesAUserThatKeepsAnotherSchema(t *testing.T) {
	t.Parallel()
	db := tenants(t)
	former, next := newUser(db, "a", "b"), newUser(db, "a")
	var moved atomic.Bool
	config := configAs(t, db, former)
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		if moved.Load() {
			c.User, c.Password = next, next
		}
		return nil
	}
	observer, results := renewals()
	l, err := pg.OpenLease(config, pg.Schema("a"), fencelock.TTL(time.Hour), observer)
	leader := testlock.Acquire(t, testlock.Open(t, l, err), "leader")

	moved.Store(true)
	db.Exec("REVOKE ALL ON a.fencelock_locks FROM " + former)
	renew(t, leader, results)
}
