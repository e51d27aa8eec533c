package schedule_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/schedule"
)

var firstBilledDay = time.Date(2027, time.January, 30, 0, 0, 0, 0, time.UTC)

// billingDatabase has one account, whose fee is 1.
func billingDatabase(t *testing.T) (*testserver.Postgres, *pgxpool.Pool) {
	db := testserver.SharedPostgres(t).NewDatabase(t)
	pool, err := pgxpool.New(t.Context(), db.URL())
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	require.NoError(t, pg.Migrate(t.Context(), pool))
	_, err = pool.Exec(t.Context(), `
		CREATE TABLE accounts (id bigint PRIMARY KEY, fee bigint NOT NULL);
		CREATE TABLE fees (account bigint NOT NULL, day date NOT NULL, amount bigint NOT NULL);
		CREATE TABLE billed_days (day date PRIMARY KEY);
		INSERT INTO accounts VALUES (1, 1)`)
	require.NoError(t, err)
	return db, pool
}

// billedDays returns the number of billed days. They must have no gap, and one fee each.
func billedDays(t *testing.T, pool *pgxpool.Pool) int {
	var days, span, fees int
	require.NoError(t, pool.QueryRow(t.Context(), `
		SELECT count(*), coalesce(max(day) - $1::date + 1, 0), (SELECT count(*) FROM fees)
		FROM billed_days`, firstBilledDay).Scan(&days, &span, &fees))
	require.Equal(t, span, days, "a day is missing")
	require.Equal(t, days, fees)
	return days
}

func TestTheExampleBillsEachDayOnceIfASlotIsRepeated(t *testing.T) {
	_, pool := billingDatabase(t)
	b := billing{pool: pool, firstDay: firstBilledDay}
	require.NoError(t, b.catchUp(t.Context(), firstBilledDay.Add(-minute), 1))
	require.Zero(t, billedDays(t, pool))
	var all sync.WaitGroup
	for range 30 {
		all.Go(func() { assert.NoError(t, b.catchUp(t.Context(), firstBilledDay.AddDate(0, 0, 9), 1)) })
	}
	all.Wait()
	require.Equal(t, 10, billedDays(t, pool))
}

// Billing runs between the read and the write of a job that locks one account, as a transfer does.
func TestAJobOnOneAccountUndoesNoFeeOfTheExample(t *testing.T) {
	db, pool := billingDatabase(t)
	db.Exec("ALTER TABLE accounts ADD balance bigint NOT NULL DEFAULT 100")
	ctx, b := t.Context(), billing{pool: pool, firstDay: firstBilledDay}
	require.NoError(t, pg.WithTxLock(ctx, pool, "accounts/1", func(tx pgx.Tx) error {
		var balance int64
		require.NoError(t, tx.QueryRow(ctx, "SELECT balance FROM accounts").Scan(&balance))
		require.NoError(t, b.catchUp(ctx, firstBilledDay, 1))
		_, err := tx.Exec(ctx, "UPDATE accounts SET balance = $1", balance+10)
		return err
	}))
	const funds = "SELECT balance - (SELECT coalesce(sum(amount), 0)::int FROM fees) FROM accounts"
	require.Equal(t, []string{"109"}, db.Strings(funds))
}

// billingDay is how long a day lasts for a biller.
const billingDay = 3 * second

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

// biller is a process that runs the example each second. Its arguments are the database's URL, and
// the Unix time at which the first day begins.
func biller(args []string, in io.Reader, out io.Writer) error {
	config, err := pgxpool.ParseConfig(args[0])
	if err != nil {
		return err
	}
	began, err := strconv.ParseInt(args[1], 10, 64)
	if err != nil {
		return err
	}
	l, err := pg.OpenLease(config.Copy())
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
	job := func(ctx context.Context, slot time.Time, token fencelock.Token) error {
		slot = firstBilledDay.Add(slot.Sub(time.Unix(began, 0)) * (24 * time.Hour / billingDay))
		return billing{pool: pool, firstDay: firstBilledDay}.catchUp(ctx, slot, token)
	}
	return errors.Join(schedule.Every(ctx, l, "billing", second, job), l.Close(context.Background()))
}

func TestTheExampleBillsEachDayOnceThroughAKillAPauseAndAnOutage(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	db, pool := billingDatabase(t)
	proxy := testserver.NewProxy(t, db.Addr())
	began := time.Now().Truncate(second)
	launch := func() *testserver.Worker {
		return testserver.StartWorker(t, "biller", db.Via(proxy.Addr()), fmt.Sprint(began.Unix()))
	}
	catchUp := func() {
		t.Helper()
		due, limit := int(time.Since(began)/billingDay)+1, time.Now().Add(minute)
		for billedDays(t, pool) < due {
			require.True(t, time.Now().Before(limit), "fewer than %d days are billed", due)
			time.Sleep(50 * time.Millisecond)
		}
	}

	killed := launch()
	killed.Line()
	killed.Kill()

	paused := launch()
	paused.Line()
	paused.Pause()
	others := []*testserver.Worker{launch(), launch()}
	time.Sleep(billingDay) // a midnight passes
	catchUp()
	paused.Resume()

	proxy.Cut()
	time.Sleep(2 * billingDay) // two midnights pass
	require.Less(t, billedDays(t, pool), int(time.Since(began)/billingDay)+1)
	proxy.Heal()
	catchUp()

	for _, w := range append(others, paused) {
		w.Wait()
	}
	t.Logf("%d days are billed once each", billedDays(t, pool))
}
