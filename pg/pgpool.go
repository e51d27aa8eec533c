package pg

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock/internal/pgstore"
)

// pinToPrimary follows a rollback to a savepoint. At its defaults, Pgpool-II then sends reads to a
// standby until it sees what it takes for a write. We cannot tell whether it is there, so every
// pool pays this round trip. Callers often ignore the error of a rollback, so a failure closes c.
func pinToPrimary(ctx context.Context, c *pgx.Conn) error {
	err := exec(ctx, c, "SELECT 1 FOR UPDATE")
	if err != nil {
		_ = c.Close(ctx)
	}
	return err
}

// mayRollBack reports whether sql may be a rollback. A false alarm costs one round trip.
func mayRollBack(sql string) bool { return strings.Contains(strings.ToLower(sql), "rollback") }

// pgpoolSettings is pgstore.SetUp.Pgpool. Pgpool-II answers its own commands only in the simple
// protocol.
func (d *database) pgpoolSettings(ctx context.Context) (s pgstore.PgpoolSettings, err error) {
	show := func(name string, value *string) error {
		return d.pool.QueryRow(ctx, "PGPOOL SHOW "+name, pgx.QueryExecModeSimpleProtocol).Scan(value)
	}
	if err = show("load_balance_mode", &s.LoadBalanceMode); err != nil {
		return s, err
	}
	err = show("disable_load_balance_on_write", &s.DisableLoadBalanceOnWrite)
	return s, err
}
