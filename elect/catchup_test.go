package elect_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

func init() { testserver.RegisterWorker("biller", biller) }

// billingDatabase has one account, whose fee is 1, and has billed nothing yet. Its today is 29
// January, the day before the first, until passDays moves that clock.
func billingDatabase(t *testing.T) (*testserver.Postgres, *pgxpool.Pool) {
	db := testserver.SharedPostgres(t).NewDatabase(t)
	config, err := billingConfig(db.URL())
	require.NoError(t, err)
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	require.NoError(t, pg.Migrate(t.Context(), pool))
	_, err = pool.Exec(t.Context(), `
		CREATE TABLE accounts (id bigint PRIMARY KEY, opened date NOT NULL, fee bigint NOT NULL);
		CREATE TABLE fees (account bigint NOT NULL, day date NOT NULL, amount bigint NOT NULL);
		CREATE TABLE billed_days (day date PRIMARY KEY);
		INSERT INTO billed_days VALUES ('2027-01-29');
		INSERT INTO accounts VALUES (1, '2026-01-01', 1);
		CREATE TABLE clock AS SELECT timestamptz '2027-01-29 23:59Z' AS now;
		CREATE SCHEMA fake;
		CREATE FUNCTION fake.now() RETURNS timestamptz LANGUAGE sql AS 'SELECT now FROM clock'`)
	require.NoError(t, err)
	return db, pool
}

// billingConfig lets now() read the table clock. In the session's zone, it is always a day later.
func billingConfig(url string) (*pgxpool.Config, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.ConnConfig.RuntimeParams["search_path"] = "public,fake,pg_catalog"
	config.ConnConfig.RuntimeParams["timezone"] = "Asia/Tokyo"
	return config, nil
}

func passDays(db *testserver.Postgres, n int) {
	db.Exec(fmt.Sprintf("UPDATE clock SET now = now + interval '%d hours'", 24*n))
}

// billedDays returns the number of billed days. They must have no gap, and one fee each.
func billedDays(t *testing.T, pool *pgxpool.Pool) int {
	var days, span, fees int
	require.NoError(t, pool.QueryRow(t.Context(), `
		SELECT count(*) - 1, max(day) - min(day), (SELECT count(*) FROM fees)
		FROM billed_days`).Scan(&days, &span, &fees))
	require.Equal(t, span, days, "a day is missing")
	require.Equal(t, days, fees)
	return days
}

// Even steps that share a token cannot bill a day twice, because the primary key refuses that.
func TestTheExampleBillsEachDueDayOnce(t *testing.T) {
	db, pool := billingDatabase(t)
	ctx, b := t.Context(), billing{pool}
	require.NoError(t, b.billNextDay(ctx, 1))
	require.Zero(t, billedDays(t, pool))
	passDays(db, 10)
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for range 12 {
				_ = b.billNextDay(ctx, 1)
			}
		})
	}
	all.Wait()
	require.Equal(t, 10, billedDays(t, pool))
}

func TestALateDayOfTheExampleSparesANewerAccount(t *testing.T) {
	db, pool := billingDatabase(t)
	passDays(db, 2)
	db.Exec("INSERT INTO accounts VALUES (2, '2027-01-31', 1)")
	for range 2 {
		require.NoError(t, billing{pool}.billNextDay(t.Context(), 1))
	}
	charged := db.Strings("SELECT day::text FROM fees WHERE account = 2")
	require.Equal(t, []string{"2027-01-31"}, charged)
}

func TestTheExampleFailsWithoutItsFirstRow(t *testing.T) {
	db, pool := billingDatabase(t)
	db.Exec("DELETE FROM billed_days")
	require.ErrorContains(t, billing{pool}.billNextDay(t.Context(), 1), "NULL")
}

// Billing runs between the read and the write of a job that locks one account, as a transfer does.
func TestAJobOnOneAccountUndoesNoFeeOfTheExample(t *testing.T) {
	db, pool := billingDatabase(t)
	db.Exec("ALTER TABLE accounts ADD balance bigint NOT NULL DEFAULT 100")
	passDays(db, 1)
	ctx, b := t.Context(), billing{pool}
	require.NoError(t, pg.WithTxLock(ctx, pool, "accounts/1", func(tx pgx.Tx) error {
		var balance int64
		require.NoError(t, tx.QueryRow(ctx, "SELECT balance FROM accounts").Scan(&balance))
		require.NoError(t, b.billNextDay(ctx, 1))
		_, err := tx.Exec(ctx, "UPDATE accounts SET balance = $1", balance+10)
		return err
	}))
	const funds = "SELECT balance - (SELECT coalesce(sum(amount), 0)::int FROM fees) FROM accounts"
	require.Equal(t, []string{"109"}, db.Strings(funds))
}

// beforeCommit is a tracer that announces each fee, and then keeps its transaction open for a while.
type beforeCommit struct{ out io.Writer }

func (b beforeCommit) TraceQueryStart(
	ctx context.Context, _ *pgx.Conn, start pgx.TraceQueryStartData,
) context.Context {
	return context.WithValue(ctx, b, strings.HasPrefix(start.SQL, "INSERT INTO fees"))
}

func (b beforeCommit) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, end pgx.TraceQueryEndData) {
	if charges, _ := ctx.Value(b).(bool); charges && end.Err == nil {
		_, _ = fmt.Fprintln(b.out, "charged") // if this fails, the test waits in vain
		time.Sleep(200 * time.Millisecond)
	}
}

// biller is a process that runs the example. Its argument is the database's URL.
func biller(args []string, in io.Reader, out io.Writer) error {
	lockConfig, err := pgxpool.ParseConfig(args[0])
	if err != nil {
		return err
	}
	l, err := pg.OpenLease(lockConfig, fencelock.TTL(time.Second))
	if err != nil {
		return err
	}
	config, err := billingConfig(args[0])
	if err != nil {
		return err
	}
	config.ConnConfig.Tracer = beforeCommit{out}
	pool, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		return err
	}
	defer pool.Close()
	ctx, shutDown := context.WithCancel(context.Background())
	go func() { _, _ = io.Copy(io.Discard, in); shutDown() }()
	timing := elect.Timing{Interval: 100 * time.Millisecond, Timeout: time.Minute}
	err = elect.New(l, "billing").Repeat(ctx, timing, billing{pool}.billNextDay)
	return errors.Join(err, l.Close(context.Background()))
}

func TestTheExampleBillsEachDayOnceThroughAKillAPauseAndAnOutage(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	db, pool := billingDatabase(t)
	proxy := testserver.NewProxy(t, db.Addr())
	billers{
		proxy: proxy,
		launch: func() *testserver.Worker {
			return testserver.StartWorker(t, "biller", db.Via(proxy.Addr()))
		},
		awaitCharge: func(w *testserver.Worker) { w.Line() },
		passDays:    func(n int) { passDays(db, n) },
		billedDays:  func() int { return billedDays(t, pool) },
	}.surviveFaults(t)
}

// billers are processes that run a catch-up example with a TTL of a second.
type billers struct {
	proxy       *testserver.Proxy // between them and the database
	launch      func() *testserver.Worker
	awaitCharge func(*testserver.Worker) // returns while its fees are not committed yet
	passDays    func(n int)
	billedDays  func() int
}

func (b billers) surviveFaults(t *testing.T) {
	awaitDays := func(due int) {
		t.Helper()
		testlock.Eventually(t, func() bool { return b.billedDays() >= due }, "the days are billed")
	}

	b.passDays(3)
	killed := b.launch()
	b.awaitCharge(killed)
	killed.Kill()

	paused := b.launch()
	b.awaitCharge(paused)
	paused.Pause()
	others := []*testserver.Worker{b.launch(), b.launch()}
	awaitDays(3)
	paused.Resume()

	b.proxy.Cut()
	b.passDays(2)
	time.Sleep(3 * time.Second) // the lock expires
	require.Equal(t, 3, b.billedDays())
	b.proxy.Heal()
	awaitDays(5)

	for _, w := range append(others, paused) {
		w.Wait()
	}
	require.Equal(t, 5, b.billedDays())
}
