package mistakes

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

func init() { testserver.RegisterWorker("order", orderInWorker) }

// orderInWorker orders a mug. Between the grant and the sale, it waits for a line of input, as it
// might wait for another service. If args[1] is "late", it also waits until it has noticed the loss.
func orderInWorker(args []string, in io.Reader, out io.Writer) error {
	ctx := context.Background()
	db, err := pgxpool.New(ctx, args[0])
	if err != nil {
		return err
	}
	defer db.Close()
	locker, err := pg.NewLease(db, fencelock.TTL(time.Second))
	if err != nil {
		return err
	}
	fmt.Fprintln(out, order(ctx, locker, func(ctx context.Context, token fencelock.Token) error {
		fmt.Fprintln(out, "locked")
		bufio.NewScanner(in).Scan()
		if args[1] == "late" {
			<-ctx.Done()
		}
		return pg.WithFence(ctx, db, "mugs", token, func(tx pgx.Tx) error { return takeMug(ctx, tx) })
	}))
	return nil
}

func TestTheCustomerOfAPausedProcessMayTryAgain(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"early", "late"} {
		t.Run(when, func(t *testing.T) {
			t.Parallel()
			server, db := openShop(t)
			server.Exec("UPDATE stock SET mugs = 2")
			locker, err := pg.NewLease(db)
			require.NoError(t, err)
			defer locker.Close(testlock.Long(t))

			paused := testserver.StartWorker(t, "order", server.URL(), when)
			require.Equal(t, "locked", paused.Line())
			paused.Pause()
			require.NoError(t, sell(testlock.Long(t), locker, db)) // waits until the lock has expired
			paused.Send("go on")
			paused.Resume()
			require.Equal(t, "please try again", paused.Line())
			require.Equal(t, []string{"1"}, server.Strings("SELECT count(*) FROM sales"))
		})
	}
}
