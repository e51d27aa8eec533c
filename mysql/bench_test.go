package mysql_test

import (
	"context"
	"testing"

	driver "github.com/go-sql-driver/mysql"

	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
)

// interpolated saves the trip that prepares a statement.
func interpolated(c *driver.Config) { c.InterpolateParams = true }

// BenchmarkStyles reports what an uncontended acquire and release cost in each
// style: time, statements at the server, and writes of its log, which is what a
// commit waits for.
func BenchmarkStyles(b *testing.B) {
	server := testserver.StartMySQL(b, "--innodb-flush-log-at-trx-commit=1")
	migrate(b, server)
	for style, newLocker := range styles {
		b.Run(style, func(b *testing.B) {
			l := open(b, newLocker, dial(b, server.DSN(), interpolated))
			ctx := context.Background()
			for range 3 {
				if err := testlock.Once(ctx, l, style); err != nil {
					b.Fatal(err)
				}
			}
			statements, commits := server.Count("Questions"), server.Count("Innodb_log_writes")
			b.ResetTimer()
			for range b.N {
				if err := testlock.Once(ctx, l, style); err != nil {
					b.Fatal(err)
				}
			}
			b.StopTimer()
			b.ReportMetric(float64(server.Count("Questions")-statements)/float64(b.N), "statements/op")
			b.ReportMetric(float64(server.Count("Innodb_log_writes")-commits)/float64(b.N), "commits/op")
		})
	}
}
