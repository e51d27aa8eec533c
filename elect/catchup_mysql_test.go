package elect_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/mysql/mysqldsn"
)

func init() { testserver.RegisterWorker("mysql-biller", mysqlBiller) }

// stoppedClock makes it 23:59 UTC on 2 February 2027. In the session's zone, that is a day later.
const stoppedClock = "?timestamp=1801612740&time_zone=%27%2B09%3A00%27"

// mysqlBooks has one account, whose fee is 1. No day is billed or due yet.
type mysqlBooks struct {
	*testserver.MySQL
	t  *testing.T
	db *sql.DB
}

func openMySQLBooks(t *testing.T, params string) mysqlBooks {
	server := testserver.SharedMySQL(t).NewDatabase(t)
	db, err := sql.Open("mysql", server.DSN()+stoppedClock+params)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	require.NoError(t, mysql.Migrate(t.Context(), db))
	server.Exec("CREATE TABLE accounts (id bigint PRIMARY KEY, opened date, fee bigint NOT NULL)")
	server.Exec("CREATE TABLE fees (account bigint NOT NULL, day date NOT NULL, amount bigint)")
	server.Exec("CREATE TABLE billed_days (day date PRIMARY KEY)")
	server.Exec("INSERT INTO billed_days VALUES ('2027-02-02')")
	server.Exec("INSERT INTO accounts VALUES (1, '2026-01-01', 1)")
	return mysqlBooks{server, t, db}
}

// passDays moves the billed days into the past. No day may be due at that moment.
func (b mysqlBooks) passDays(n int) {
	b.Exec("UPDATE billed_days SET day = day - INTERVAL ? DAY ORDER BY day", n)
}

// billedDays returns the number of billed days. They must have no gap, and one fee each.
func (b mysqlBooks) billedDays() int {
	var days, span, fees int
	require.NoError(b.t, b.db.QueryRowContext(b.t.Context(), `
		SELECT count(*) - 1, datediff(max(day), min(day)), (SELECT count(*) FROM fees)
		FROM billed_days`).Scan(&days, &span, &fees))
	require.Equal(b.t, span, days, "a day is missing")
	require.Equal(b.t, days, fees)
	return days
}

func TestTheMySQLExampleBillsEachDueDayOnce(t *testing.T) {
	for _, params := range []string{
		"", "&interpolateParams=true", "&parseTime=true&loc=America%2FLos_Angeles",
	} {
		books := openMySQLBooks(t, params)
		ctx, b := t.Context(), mysqlBilling{books.db}
		require.NoError(t, b.billNextDay(ctx, 1))
		require.Zero(t, books.billedDays())
		books.passDays(10)
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() {
				for range 12 {
					_ = b.billNextDay(ctx, 1) // the primary key refuses a day that is billed
				}
			})
		}
		all.Wait()
		require.Equal(t, 10, books.billedDays(), params)
	}
}

func TestALateDayOfTheMySQLExampleSparesANewerAccount(t *testing.T) {
	books := openMySQLBooks(t, "")
	books.passDays(2)
	books.Exec("INSERT INTO accounts VALUES (2, '2027-02-02', 1)")
	for range 2 {
		require.NoError(t, mysqlBilling{books.db}.billNextDay(t.Context(), 1))
	}
	require.Equal(t, []string{"2027-02-02"}, books.Strings("SELECT day FROM fees WHERE account = 2"))
}

func TestTheMySQLExampleFailsWithoutItsFirstRow(t *testing.T) {
	books := openMySQLBooks(t, "")
	books.Exec("DELETE FROM billed_days")
	require.ErrorContains(t, mysqlBilling{books.db}.billNextDay(t.Context(), 1), "NULL")
}

func TestTheMySQLExampleDoesNotWaitForAJobOnOneAccount(t *testing.T) {
	books := openMySQLBooks(t, "")
	books.passDays(1)
	ctx := testlock.Long(t)
	require.NoError(t, mysql.WithTxLock(ctx, books.db, "accounts/1", func(tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "UPDATE accounts SET fee = 2"); err != nil {
			return err
		}
		return mysqlBilling{books.db}.billNextDay(ctx, 1)
	}))
	require.Equal(t, 1, books.billedDays())
}

// mysqlBiller is a process that runs the example, and announces its first step. Its argument is
// the DSN.
func mysqlBiller(args []string, in io.Reader, out io.Writer) error {
	l, _, err := mysqldsn.Open(args[0], fencelock.TTL(time.Second))
	if err != nil {
		return err
	}
	db, err := sql.Open("mysql", args[0]+stoppedClock)
	if err != nil {
		return err
	}
	announce := sync.OnceFunc(func() { _, _ = fmt.Fprintln(out, "leading") })
	step := func(ctx context.Context, token fencelock.Token) error {
		announce()
		return mysqlBilling{db}.billNextDay(ctx, token)
	}
	ctx, shutDown := context.WithCancel(context.Background())
	go func() { _, _ = io.Copy(io.Discard, in); shutDown() }()
	timing := elect.Timing{Interval: 100 * time.Millisecond, Timeout: time.Minute}
	err = elect.New(l, "billing").Repeat(ctx, timing, step)
	return errors.Join(err, l.Close(context.Background()), db.Close())
}

// Each day also takes longer than the interval.
func TestTheMySQLExampleBillsEachDayOnceThroughAKillAPauseAndAnOutage(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	books := openMySQLBooks(t, "")
	books.Exec("CREATE TRIGGER slow AFTER INSERT ON fees FOR EACH ROW DO SLEEP(0.5)")
	const sleeping = `SELECT id FROM information_schema.processlist
		WHERE db = database() AND state = 'User sleep'`
	proxy := testserver.NewProxy(t, books.Addr())
	billers{
		proxy: proxy,
		launch: func() *testserver.Worker {
			return testserver.StartWorker(t, "mysql-biller", books.Via(proxy.Addr()))
		},
		awaitCharge: func(w *testserver.Worker) {
			w.Line()
			testlock.Eventually(t, func() bool { return len(books.Strings(sleeping)) > 0 }, "a fee")
		},
		passDays:   books.passDays,
		billedDays: books.billedDays,
	}.surviveFaults(t)
}
