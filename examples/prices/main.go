// Command prices copies the prices of a supplier into a database every minute. Start it on as many machines as you
// like: each minute, one of them does the work.
package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	goredis "github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/fencelock/fencelock"
	fencelockotel "github.com/fencelock/fencelock/otel"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/redis"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

// run works until ctx ends. Deferred calls run in reverse order: first the locker releases its locks, then Redis and the
// database are disconnected.
func run(ctx context.Context) error {
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	config.ConnConfig.ConnectTimeout = 5 * time.Second
	// If a process freezes within a transaction, the database ends that transaction after ten seconds. Otherwise the
	// others would have to wait for it.
	config.ConnConfig.RuntimeParams["idle_in_transaction_session_timeout"] = "10s"
	db, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := pg.Migrate(ctx, db); err != nil { // creates the tables of the fence
		return err
	}
	if err := createTable(ctx, db); err != nil {
		return err
	}

	metrics, err := serveMetrics(":9464")
	if err != nil {
		return err
	}
	client := goredis.NewClient(&goredis.Options{Addr: os.Getenv("REDIS_ADDR")})
	defer client.Close()
	locker, err := redis.New(client, fencelock.Observe(metrics.Observe))
	if err != nil {
		return err
	}
	defer locker.Close(context.Background())

	for {
		select {
		case <-time.After(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute))): // the next full minute
		case <-ctx.Done():
			return nil
		}
		// Wait(0): if another machine has the lock, do not wait for it. MinHold: keep the lock for half a minute, so that
		// a machine whose clock is late does not do the same work again.
		err := fencelock.WithLock(ctx, locker, "prices", func(ctx context.Context, token fencelock.Token) error {
			return copyPrices(ctx, db, metrics, token)
		}, fencelock.Wait(0), fencelock.MinHold(30*time.Second))
		switch {
		case err == nil:
			log.Println("copied the prices")
		case errors.Is(err, fencelock.ErrHeld):
			log.Println("another machine does it")
		default:
			log.Println(err)
		}
	}
}

// copyPrices may be paused for minutes between any two steps. By then, another machine has the lock and newer prices. So
// each transaction begins with Admit: the database compares the tokens, and refuses the older one.
func copyPrices(ctx context.Context, db *pgxpool.Pool, metrics *fencelockotel.Observer, token fencelock.Token) error {
	admitted := func(do func(pgx.Tx) error) error {
		return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
			fence, err := pg.NewFence(tx)
			if err != nil {
				return err
			}
			if err := metrics.Fence(fence).Admit(ctx, "prices", token); err != nil {
				return err
			}
			return do(tx)
		})
	}
	// From now on, the database refuses all earlier holders of the lock.
	if err := admitted(func(pgx.Tx) error { return nil }); err != nil {
		return err
	}
	cents, err := askSupplier(ctx)
	if err != nil {
		return err
	}
	return admitted(func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "INSERT INTO prices VALUES ('mug', $1) ON CONFLICT (product) DO UPDATE SET cents = $1", cents)
		return err
	})
}

// createTable takes a lock, because CREATE TABLE IF NOT EXISTS can fail if two machines run it at the same moment.
func createTable(ctx context.Context, db *pgxpool.Pool) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if _, err := pg.TxLock(ctx, tx, "create prices"); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "CREATE TABLE IF NOT EXISTS prices (product text PRIMARY KEY, cents int)")
		return err
	})
}

// askSupplier stands for a request to a slow server.
func askSupplier(context.Context) (cents int, err error) {
	return 500 + time.Now().Minute(), nil
}

// serveMetrics lets Prometheus read http://ADDR/metrics.
func serveMetrics(addr string) (*fencelockotel.Observer, error) {
	exporter, err := prometheus.New()
	if err != nil {
		return nil, err
	}
	go func() { log.Println(http.ListenAndServe(addr, promhttp.Handler())) }()
	return fencelockotel.New(fencelockotel.MeterProvider(metric.NewMeterProvider(metric.WithReader(exporter))))
}
