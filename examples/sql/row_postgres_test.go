package sql

import (
	"bufio"
	"bytes"
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// databaseWithAnOrder returns a new database in which order 1 has a total of 100 and the token 33.
func databaseWithAnOrder(t *testing.T) *testserver.Postgres {
	db := testserver.SharedPostgres(t).NewDatabase(t)
	db.Exec(orders + "; GRANT ALL ON orders TO PUBLIC")
	db.Exec("INSERT INTO orders (id, total, fence_token) VALUES (1, 100, 33)")
	return db
}

func poolOfOrders(t *testing.T, url string) *pgxpool.Pool {
	pool, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// A leader writes many times with one token, so the token cannot put its writes in order.
func TestAWriteThatHasTimedOutCannotOverwriteTheNextOne(t *testing.T) {
	t.Parallel()
	require.Equal(t, "102", totalAfterALateWrite(t, pgOrder.setTotal))

	t.Run("a mutant without the transaction does overwrite it", func(t *testing.T) {
		setTotal := func(v pgOrder, ctx context.Context, total int64) error {
			const write = `UPDATE orders SET total = $1 WHERE id = $2 AND fence_token = $3`
			_, err := v.pool.Exec(ctx, write, total, v.id, v.token)
			return err
		}
		require.Equal(t, "101", totalAfterALateWrite(t, setTotal))
	})
}

// totalAfterALateWrite lets a holder give up on a write of 101, whose UPDATE is stuck in the
// network. The holder then writes 102 on another connection, and the first UPDATE arrives.
func totalAfterALateWrite(t *testing.T, setTotal func(pgOrder, context.Context, int64) error) string {
	ctx, db := testlock.Long(t), databaseWithAnOrder(t)
	impatient, giveUp := context.WithCancel(ctx)
	defer giveUp()
	stuck, deliver := context.WithCancel(ctx)
	defer deliver()
	proxy := testserver.NewFilteringProxy(t, db.Addr(), readChunk, func(link testserver.ProxyLink) testserver.Filter {
		if impatient.Err() != nil { // the client's request to cancel the statement gets lost
			return func(testserver.Direction, []byte) []byte { link.Cut(); return nil }
		}
		return func(_ testserver.Direction, chunk []byte) []byte {
			if bytes.Contains(chunk, []byte("SET total")) {
				giveUp()
				<-stuck.Done()
			}
			return chunk
		}
	})
	// In this mode, the text of a statement travels with the request to execute it.
	slow := poolOfOrders(t, db.Via(proxy.Addr())+"&default_query_exec_mode=exec")
	var session int
	require.NoError(t, slow.QueryRow(ctx, "SELECT pg_backend_pid()").Scan(&session))

	require.ErrorIs(t, setTotal(pgOrder{slow, 1, 33}, impatient, 101), context.Canceled)
	require.NoError(t, setTotal(pgOrder{poolOfOrders(t, db.URL()), 1, 33}, ctx, 102))
	deliver()
	testlock.Eventually(t, func() bool {
		return len(db.Strings("SELECT pid FROM pg_stat_activity WHERE pid = $1", session)) == 0
	}, "the session of the first write ends")
	return db.Strings("SELECT total FROM orders")[0]
}

// readChunk returns the bytes that have arrived so far.
func readChunk(r *bufio.Reader) ([]byte, error) {
	chunk := make([]byte, r.Size())
	n, err := r.Read(chunk)
	return chunk[:n], err
}

func TestStepOneReadsWhatThePreviousHolderCommitsWhileItWaits(t *testing.T) {
	t.Parallel()
	require.EqualValues(t, 101, totalReadBehindAWrite(t, pgOrder.admitAndRead))

	t.Run("a mutant with a subquery misses it", func(t *testing.T) {
		admitAndRead := func(v pgOrder, ctx context.Context) (total int64, err error) {
			const admit = `UPDATE orders SET fence_token = $1 WHERE id = $2 AND fence_token <= $1
				RETURNING (SELECT sum(total) FROM orders)`
			err = v.pool.QueryRow(ctx, admit, v.token, v.id).Scan(&total)
			return total, err
		}
		require.EqualValues(t, 100, totalReadBehindAWrite(t, admitAndRead))
	})
}

// totalReadBehindAWrite lets step 1 wait for the previous holder, which then commits 101.
func totalReadBehindAWrite(t *testing.T, admitAndRead func(pgOrder, context.Context) (int64, error)) int64 {
	ctx, db := testlock.Long(t), databaseWithAnOrder(t)
	pool := poolOfOrders(t, db.URL())
	previous, err := pool.Begin(ctx)
	require.NoError(t, err)
	defer func() { _ = previous.Rollback(ctx) }()
	_, err = previous.Exec(ctx, "UPDATE orders SET total = 101")
	require.NoError(t, err)

	result := make(chan int64, 1)
	go func() {
		total, readErr := admitAndRead(pgOrder{pool, 1, 34}, ctx)
		assert.NoError(t, readErr)
		result <- total
	}()
	const waiters = `SELECT pid FROM pg_stat_activity
		WHERE datname = current_database() AND wait_event = 'transactionid'`
	testlock.Eventually(t, func() bool { return len(db.Strings(waiters)) > 0 }, "step 1 waits")
	require.NoError(t, previous.Commit(ctx))
	return <-result
}

// The server sends the row before it commits.
func TestStepOneFailsIfItsCommitFails(t *testing.T) {
	t.Parallel()
	db := databaseWithAnOrder(t)
	db.Exec(`ALTER TABLE orders ADD UNIQUE (fence_token) DEFERRABLE INITIALLY DEFERRED;
		INSERT INTO orders (id, fence_token) VALUES (2, 34)`)
	_, err := pgOrder{poolOfOrders(t, db.URL()), 1, 34}.admitAndRead(testlock.Long(t))
	require.ErrorContains(t, err, "23505") // unique_violation
}
