package pg_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
)

// BenchmarkStyles reports what an uncontended acquire and release cost in each
// style: round trips, commits that are flushed, and time.
func BenchmarkStyles(b *testing.B) {
	server := testserver.StartPostgres(b, "fsync=on")
	migrate(b, server)
	for style, newLocker := range styles {
		b.Run(style, func(b *testing.B) {
			var trips atomic.Int64
			l, err := newLocker(connect(b, server.URL(), traced(&trips)))
			if err != nil {
				b.Fatal(err)
			}
			defer l.Close(context.Background()) //nolint:errcheck // the server goes as well
			ctx := context.Background()
			if err := testlock.Once(ctx, l, style); err != nil {
				b.Fatal(err)
			}
			before, commits := trips.Load(), flushes(server)
			b.ResetTimer()
			for range b.N {
				if err := testlock.Once(ctx, l, style); err != nil {
					b.Fatal(err)
				}
			}
			b.StopTimer()
			b.ReportMetric(float64(trips.Load()-before)/float64(b.N), "statements/op")
			b.ReportMetric(float64(flushes(server)-commits)/float64(b.N), "commits/op")
		})
	}
}

// flushes counts the commit records in the server's log so far: what a commit
// costs is to flush one.
func flushes(server *testserver.Postgres) int64 {
	n, _ := strconv.ParseInt(server.Strings("SELECT txid_current()")[0], 10, 64)
	return n
}

// BenchmarkLongTransaction shows that each lock takes longer than the one before as long as a transaction with a snapshot is open,
// such as that of pg_dump. The server must then keep, and read, all old versions of the row.
func BenchmarkLongTransaction(b *testing.B) {
	server := database(b)
	l, other := open(b, connect(b, server.URL())), connect(b, server.URL())
	tx := begin(b, other, pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	if _, err := tx.Exec(b.Context(), "SELECT count(*) FROM fencelock_locks"); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		testlock.Cycle(b, l, "n")
	}
}
