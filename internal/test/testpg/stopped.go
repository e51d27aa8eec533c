package testpg

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

const holderWorker = "fenced holder"

// endlessResult fills every buffer between the server and a client that does not read.
const endlessResult = "SELECT repeat('x', 100000) FROM generate_series(1, 100000) a, generate_series(1, 100000) b"

// RegisterWorker prepares the process that RunWithFence stops. It writes inside WithFence, runs the
// statement that it is sent, and reports the result.
func (c Client) RegisterWorker() {
	testserver.RegisterWorker(holderWorker, func(args []string, in io.Reader, out io.Writer) error {
		url, name := args[0], args[1]
		with, closePool, err := c.Open(url)
		if err != nil {
			return err
		}
		defer closePool()
		err = with(context.Background(), name, 1, func(q Query) error {
			if failure := write(name + " of the stopped holder")(q); failure != nil {
				return failure
			}
			_, _ = fmt.Fprintln(out, "inside")
			statement, failure := bufio.NewReader(in).ReadString('\n')
			if failure == nil && statement != "\n" {
				_, failure = q(statement)
			}
			return failure
		}, idleOptions(args[2])...)
		_, _ = fmt.Fprintf(out, "failed: %t, unknown: %t\n", err != nil, errors.Is(err, pg.ErrCommitUnknown))
		return nil
	})
}

func idleOptions(idle string) []fencelock.Option {
	d, err := time.ParseDuration(idle)
	if err != nil || d == sqlkit.DefaultIdleTimeout {
		return nil
	}
	return []fencelock.Option{pg.IdleTimeout(d)}
}

func (c Client) aStoppedHolderDoesNotBlock(t *testing.T, db *testserver.Postgres) {
	idle := sqlkit.DefaultIdleTimeout
	if testing.Short() {
		idle = 2 * time.Second
	}
	// Without the timeout, the successor would wait for good. The slack is for a busy machine.
	const slack = 16 * time.Second
	for _, way := range []struct {
		name            string
		pooler, reading bool
	}{{"idle", false, false}, {"idle behind PgBouncer", true, false}, {"reading", false, true}, {"reading behind PgBouncer", true, true}} {
		t.Run(way.name, func(t *testing.T) {
			if way.reading && (runtime.GOOS != "linux" || testing.Short() && way.pooler) {
				t.Skip("needs tcp_user_timeout, and is long behind PgBouncer")
			}
			t.Parallel()
			url := db.URL()
			if way.pooler {
				url = testserver.PgBouncer(t, db).URL() + c.Pooler
			}
			holder := testserver.StartWorker(t, holderWorker, url, way.name, idle.String())
			require.Equal(t, "inside", holder.Line())
			if way.reading {
				statement := "/* " + way.name + " */" + endlessResult
				holder.Send("%s", statement)
				awaitStatement(t, db, "/* "+way.name+" */")
			}
			holder.Pause()

			ctx, cancel := context.WithTimeout(t.Context(), idle+slack)
			defer cancel()
			start := time.Now()
			require.NoError(t, c.open(t, url)(ctx, way.name, 2, write(way.name+" of the successor")))
			t.Logf("with a timeout of %v, the successor was done after %v", idle, time.Since(start).Round(time.Millisecond))

			holder.Resume()
			if !way.reading {
				holder.Send("")
			}
			require.Equal(t, "failed: true, unknown: false", holder.Line())
			require.Contains(t, entries(db), way.name+" of the successor")
			require.NotContains(t, entries(db), way.name+" of the stopped holder")
		})
	}
}
