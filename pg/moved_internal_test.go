package pg

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// A pooler can pass our test at the login, and later send a statement to another server process.
// Here the process stays the same, and only forgets what another one would not know.
func TestASessionThatReachesAnotherProcessHasNoLock(t *testing.T) {
	t.Parallel()
	const forgetOwner = "RESET " + ownerSetting
	behindPooler := func(t *testing.T) *lockSession {
		d, _ := prepared(t)
		s := d.session(t, advisoryLock)
		s.pooled = true
		return s
	}
	run := func(t *testing.T, s *lockSession, script string) {
		require.NoError(t, s.do(t.Context(), func(ctx context.Context) error { return exec(ctx, s.c, script) }))
	}
	for name, script := range map[string]string{"owner": forgetOwner, "statements": "DEALLOCATE ALL"} {
		t.Run("a release without its "+name, func(t *testing.T) {
			s := behindPooler(t)
			for range 2 { // the second round finds its statements prepared
				_, err := s.Lock(t.Context(), asked(), false)
				require.NoError(t, err)
				require.NoError(t, s.Unlock(t.Context(), asked()))
			}
			_, err := s.Lock(t.Context(), asked(), false)
			require.NoError(t, err)
			run(t, s, script)
			err = s.Unlock(t.Context(), asked())
			require.ErrorIs(t, err, fencelock.ErrLost)
			require.ErrorIs(t, err, errTransactionPooling)
		})
	}
	t.Run("a wait", func(t *testing.T) {
		s := behindPooler(t)
		err := s.do(t.Context(), func(ctx context.Context) error {
			p, failure := s.queueUp(ctx, s.db.t, s.method.number("k"), false)
			require.NoError(t, failure)
			require.NoError(t, exec(ctx, s.c, forgetOwner))
			got, failure := s.wait(ctx, p)
			require.False(t, got)
			return failure
		})
		require.ErrorIs(t, err, errTransactionPooling)
	})
}

// With so many processes in turn, the second connection never gets that of the first.
func TestTransactionPoolingShowsWhenTheFirstConnectionMoves(t *testing.T) {
	t.Parallel()
	ctx := testlock.Long(t)
	bouncer := testserver.PgBouncer(t, testserver.EmptyPostgres(t), "server_round_robin=1")
	pool, err := pgxpool.New(ctx, bouncer.URL())
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	conns := make([]*pgx.Conn, 8)
	for i := range conns {
		conns[i], err = pgx.Connect(ctx, bouncer.URL())
		require.NoError(t, err)
		t.Cleanup(func() { _ = conns[i].Close(ctx) })
		require.NoError(t, exec(ctx, conns[i], "BEGIN"))
	}
	for _, c := range conns {
		require.NoError(t, exec(ctx, c, "COMMIT"))
	}
	_, err = retryIfPoolerIsFull(ctx, func() (*conn, error) { // a stall looks like a full pooler
		_, failure := (&database{pool: pool}).pooledBySession(ctx, conns[0])
		return nil, failure
	})
	require.ErrorIs(t, err, errTransactionPooling)
}
