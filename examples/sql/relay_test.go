package sql

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/jobtest"
	"github.com/fencelock/fencelock/mem"
)

const shop = outbox + `;
	CREATE INDEX ON outbox (id) WHERE NOT sent;
	CREATE TABLE articles (id bigint PRIMARY KEY, stock bigint NOT NULL);
	CREATE TABLE sales (id text PRIMARY KEY, article bigint NOT NULL)`

// With a second piece in stock, a repeated sale would show.
func TestEachOrderGetsItsEmail(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	d := postgresWith(t, shop)
	received := map[string]bool{} // a set, because copies cannot be avoided
	reset := func() error {
		clear(received)
		_, err := d.admin.ExecContext(t.Context(),
			"DELETE FROM outbox; DELETE FROM sales; DELETE FROM articles; INSERT INTO articles VALUES (7, 2)")
		return err
	}
	read := func() (string, error) {
		var stock int
		err := d.admin.QueryRowContext(t.Context(), "SELECT stock FROM articles").Scan(&stock)
		return fmt.Sprint(stock, received), err
	}

	jobtest.Run(t, reset, read, func(ctx context.Context, p *jobtest.Process) error {
		p.NeedsNoToken() // each step decides in one transaction
		pool, err := openPool(ctx, p, d.address+fewerRequests)
		if err != nil {
			return err
		}
		defer pool.Close()
		send := func(ctx context.Context, key, _ string) error {
			return p.Call(ctx, func() error { received[key] = true; return nil })
		}
		return p.Retry(ctx, func(ctx context.Context) error {
			if err := placeOrder(ctx, pool, "o1", 7); err != nil {
				return err
			}
			return relay{pool, p.Locker(), send, time.Minute}.run(ctx)
		}, errSoldOut)
	})
}

func TestRelayWorksThroughABatch(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	d := postgresWith(t, outbox)
	received := map[string]bool{}
	reset := func() error {
		clear(received)
		_, err := d.admin.ExecContext(t.Context(), "DELETE FROM outbox; INSERT INTO outbox VALUES ('1', 'a'), ('2', 'b')")
		return err
	}
	read := func() (string, error) { return fmt.Sprint(received), nil }

	jobtest.Run(t, reset, read, func(ctx context.Context, p *jobtest.Process) error {
		p.NeedsNoToken() // deliver decides in one transaction
		pool, err := openPool(ctx, p, d.address+fewerRequests)
		if err != nil {
			return err
		}
		defer pool.Close()
		send := func(ctx context.Context, key, body string) error {
			return p.Call(ctx, func() error { received[key+": "+body] = true; return nil })
		}
		return p.Retry(ctx, relay{pool, p.Locker(), send, time.Minute}.run)
	})
}

func TestAMessageThatAlwaysFailsHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	pool, db := openPostgres(t)
	execute(t, db, outbox)
	execute(t, db, "INSERT INTO outbox VALUES ('1', 'fails'), ('2', 'hangs'), ('3', 'panics'), ('4', 'works')")
	send := func(ctx context.Context, _, body string) error {
		switch body {
		case "fails":
			return assert.AnError
		case "hangs":
			<-ctx.Done()
			return ctx.Err()
		case "panics":
			panic("oops")
		}
		return nil
	}
	r := relay{pool, memLocker(t, mem.NewServer(), time.Hour), send, 200 * time.Millisecond}
	// The relay runs again and again, as in a service, where a stall can use up any timeout.
	var err error
	testlock.Eventually(t, func() bool {
		err = r.run(t.Context())
		return queryInt(t, db, "SELECT count(*) FROM outbox WHERE sent") > 0
	}, "a message is sent")
	require.Equal(t, 4, queryInt(t, db, "SELECT sum(id::int) FROM outbox WHERE sent"))
	for _, id := range []string{"1", "2", "3"} {
		require.ErrorContains(t, err, "message "+id)
	}
}

func TestSeveralRelaysSendEachEmailOnceIfNothingFails(t *testing.T) {
	t.Parallel()
	pool, db := openPostgres(t)
	execute(t, db, shop+"; INSERT INTO articles VALUES (7, 20)")
	var mu sync.Mutex
	copies := map[string]int{}
	send := func(_ context.Context, key, _ string) error {
		mu.Lock()
		defer mu.Unlock()
		copies[key]++
		return nil
	}
	server := mem.NewServer()
	var replicas sync.WaitGroup
	for range 5 {
		r := relay{pool, memLocker(t, server, time.Hour), send, time.Minute}
		replicas.Go(func() {
			for order := range 20 {
				assert.NoError(t, placeOrder(t.Context(), pool, fmt.Sprint(order), 7))
				assert.NoError(t, r.run(t.Context()))
			}
		})
	}
	replicas.Wait()
	require.Len(t, copies, 20)
	for key, n := range copies {
		require.Equal(t, 1, n, key)
	}
	require.ErrorIs(t, placeOrder(t.Context(), pool, "one too many", 7), errSoldOut)
	require.ErrorContains(t, placeOrder(t.Context(), pool, "", 7), "no id")
	require.Equal(t, 20, queryInt(t, db, "SELECT count(*) FROM outbox"))
}
