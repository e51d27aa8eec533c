package testsql

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// These are the tests of WithTxLocks that cut a connection or stop a process.

// poolBehindCutter returns a pool of one connection. warm opens that connection, and lets the
// client prepare its statements.
func (t txTest) poolBehindCutter() (pool TxPool, c *cutter, warm func()) {
	c = newCutter(t.T, t.db.Addr())
	pool = t.Open(t.T, t.db.Via(c.Addr())+t.Direct, 1)
	return pool, c, func() {
		for range 2 {
			require.NoError(t, pool.WithTxLock(t.ctx(), "warm", nothing))
		}
	}
}

func (t txTest) roundTripsOfName() {
	pool, c, warm := t.poolBehindCutter()
	warm()
	patient := t.IdleTimeout(time.Hour) // a slow call would check its transaction first
	trips := func(err error) int {
		require.NoError(t, err)
		return c.reset(0, 0)
	}
	c.reset(0, 0)
	one := trips(pool.WithTxLock(t.ctx(), "a", nothing, patient))
	require.Equal(t, one, trips(pool.WithTxLocks(t.ctx(), []string{"a"}, nothing, patient)))
	require.Equal(t, one+t.RoundTripsPerName, trips(pool.WithTxLocks(t.ctx(), []string{"a", "b"}, nothing, patient)))
}

// One name has had a lease and the other is new, so that the call sends each of its statements.
func (t txTest) eachRequestIsCut() {
	pool, c, warm := t.poolBehindCutter()
	testlock.Cycle(t, t.pool.NewLease(), t.name)
	var trial int64
	var count, unknown int
	for _, wait := range waits {
		for _, loses := range []testserver.Direction{testserver.ToServer, testserver.ToClient} {
			for n, reached := 1, true; reached; n++ {
				trial++
				names, calls, before := t.withEarlier(trial), 0, count
				warm()
				c.reset(n, loses)
				err := pool.WithTxLocks(t.ctx(), names, func(tx ClientTx) error {
					calls++
					return tx.Exec("UPDATE counter SET n = n + 1")
				}, wait...)
				reached = n <= c.reset(0, 0)

				require.NoError(t, t.pool.WithTxLocks(t.ctx(), names, func(tx ClientTx) (readErr error) {
					count, readErr = tx.Int(readCounter)
					return readErr
				}), "both names are free again")
				require.LessOrEqual(t, calls, 1, "request %d", n)
				require.NotErrorIs(t, err, fencelock.ErrHeld, "request %d", n)
				require.True(t, reached || err == nil, "without a cut: %v", err)
				if errors.Is(err, sqlkit.ErrCommitUnknown) {
					unknown++
					t.requireCauses(err)
				} else {
					require.Equal(t, err == nil, count > before, "request %d: %v", n, err)
				}
			}
		}
	}
	require.Positive(t, unknown, "some cut has hit the COMMIT")
}

const txWorker = "holder of several names"

// RegisterTxWorker prepares the process that [RunWithTxLock] stops. call is WithTxLocks on a new pool.
func RegisterTxWorker(
	idleTimeout func(time.Duration) fencelock.Option,
	call func(ctx context.Context, url string, names []string, fn func(ClientTx) error, opts ...fencelock.Option) error,
) {
	testserver.RegisterWorker(txWorker, func(args []string, in io.Reader, out io.Writer) error {
		err := call(context.Background(), args[0], args[1:], func(tx ClientTx) error {
			if err := increment(tx); err != nil {
				return err
			}
			_, _ = fmt.Fprintln(out, "inside")
			_, err := bufio.NewReader(in).ReadString('\n')
			return err
		}, idleTimeout(5*time.Second))
		_, err = fmt.Fprintf(out, "failed: %t, unknown: %t\n", err != nil, errors.Is(err, sqlkit.ErrCommitUnknown))
		return err
	})
}

// One process stops in its function, and another one between its two names.
func (t txTest) stoppedProcess() {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const rolledBack = "failed: true, unknown: false"
	names := t.withEarlier(0)
	args := append([]string{t.url()}, names...)
	worker := testserver.StartWorker(t, txWorker, args...)
	require.Equal(t, "inside", worker.Line())
	worker.Pause()
	require.NoError(t, t.pool.WithTxLocks(t.ctx(), names, increment))
	worker.Resume()
	worker.Send("")
	require.Equal(t, rolledBack, worker.Line())

	t.whileHeld(func() {
		worker = testserver.StartWorker(t, txWorker, args...)
		testlock.Eventually(t, func() bool {
			return errors.Is(t.pool.WithTxLock(t.ctx(), earlier(0), nothing, fencelock.Wait(0)), fencelock.ErrHeld)
		}, "the worker has its first name")
		worker.Pause()
	})
	require.NoError(t, t.pool.WithTxLocks(t.ctx(), names, increment))
	worker.Resume()
	require.Equal(t, rolledBack, worker.Line())
	t.requireCount(2)
}
