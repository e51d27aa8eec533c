package main

import (
	"testing"

	"github.com/jackc/pgx/v5"
)

// The goal of cart-1 rests on these counts.
func TestRoundTripsOfAJobOnOneRowAreCounted(t *testing.T) {
	t.Parallel()
	m := sqlMachine(t)
	for who, want := range map[string]float64{
		pgTableName:                     4, // INSERT, SELECT, UPDATE, DELETE
		"fencelock/pg.NewLease":         8,
		"fencelock/pg.NewLease" + inRow: 6,
	} {
		open := func(addrs []string) (locker, error) { return named(who).openCartJob(addrs, 1) }
		if got, err := m.roundTripsOf("pg", open); err != nil || got != want {
			t.Errorf("%s: got %v and %v, want %v", who, got, err, want)
		}
	}
}

func TestPostgresPlansNoStatementOfAJobAfterTheWarmUp(t *testing.T) {
	t.Parallel()
	o := order{
		Who: "fencelock/pg.NewLease", Addrs: sqlMachine(t).server("pg").addrs(),
		Goroutines: 1, Articles: 1,
	}
	l, err := o.open()
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	customPlans := func() (all int) {
		const query = "SELECT coalesce(sum(custom_plans), 0)::int FROM pg_prepared_statements"
		for _, conn := range l.(cartJob).shop.(withFenceShop).pool.AcquireAllIdle(t.Context()) {
			defer conn.Release()
			var n int
			if err = conn.QueryRow(t.Context(), query, pgx.QueryExecModeSimpleProtocol).Scan(&n); err != nil {
				t.Fatal(err)
			}
			all += n
		}
		return all
	}
	o.warmUp(l)
	before := customPlans()
	o.warmUp(l)
	if after := customPlans(); before == 0 || after != before {
		t.Errorf("the server has made %d plans during the warm-up, and %d later", before, after-before)
	}
}
