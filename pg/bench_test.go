package pg_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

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
