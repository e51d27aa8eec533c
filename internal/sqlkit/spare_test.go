package sqlkit

import (
	"context"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/backoff"
)

// fakeLender answers with its name or its error, after its delay.
type fakeLender struct {
	name       string
	size, idle int
	fillsAfter time.Duration // if not zero, it has no idle connection from then on
	delay      time.Duration
	err        error
	began      time.Time
}

func (l fakeLender) Conn(ctx context.Context) (string, error) {
	if err := backoff.Sleep(ctx, l.delay); err != nil {
		return "", err
	}
	return l.name, l.err
}

func (l fakeLender) Size() int { return l.size }

func (fakeLender) CloseIdleConns() {}

func (l fakeLender) IdleConns() int {
	if l.fillsAfter > 0 && time.Since(l.began) >= l.fillsAfter {
		return 0
	}
	return l.idle
}

func TestARenewalTakesTheConnectionThatComesFirst(t *testing.T) {
	const full, soon, late, never = OwnConnections, time.Second, time.Minute, 2 * time.Hour
	refused := errors.New("too many connections")
	for name, c := range map[string]struct {
		first, spare    fakeLender
		want, givenBack string
		wantErrs        []error
	}{
		"an idle pool needs no spare": {
			first: fakeLender{size: full, idle: 1, delay: soon}, spare: fakeLender{size: 1}, want: "first",
		},
		"nor does a pool with room for a login": {first: fakeLender{size: 1, delay: soon}, want: "first"},
		"a full pool": {
			first: fakeLender{size: full, delay: late}, spare: fakeLender{delay: soon},
			want: "spare", givenBack: "first",
		},
		"a pool that fills later": {
			first: fakeLender{size: full, idle: 1, fillsAfter: soon, delay: never}, want: "spare",
		},
		"a slow login of the spare pool": {
			first: fakeLender{size: full, delay: soon}, spare: fakeLender{delay: late},
			want: "first", givenBack: "spare",
		},
		"a refused login of the spare pool": {
			first: fakeLender{size: full, delay: late}, spare: fakeLender{err: refused}, want: "first",
		},
		"only the spare pool has a connection": {
			first: fakeLender{err: refused}, spare: fakeLender{size: 1, delay: soon}, want: "spare",
		},
		"neither has one": {
			first: fakeLender{size: full, delay: never}, spare: fakeLender{err: refused},
			wantErrs: []error{refused, context.DeadlineExceeded},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				c.first.name, c.spare.name, c.first.began = "first", "spare", time.Now()
				var givenBack string
				got, err := ConnForRenewal(ctx, c.first, c.spare, func(conn string) { givenBack = conn })
				for _, want := range c.wantErrs {
					require.ErrorIs(t, err, want)
				}
				if c.wantErrs == nil {
					require.NoError(t, err)
					require.Equal(t, c.want, got)
				}
				<-ctx.Done()
				synctest.Wait()
				require.Equal(t, c.givenBack, givenBack)
			})
		})
	}
}

func TestAFullServerFailsARequestAtOnceIfTheSparePoolIsEmpty(t *testing.T) {
	full, requests := errors.New("too many connections"), 0
	err := BesideSpare(t.Context(), fakeLender{}, func(error) bool { return true }, func() error {
		requests++
		return full
	})
	require.ErrorIs(t, err, full)
	require.Equal(t, 1, requests)
}

// fullServer refuses each login.
type fullServer struct {
	driver.Connector
	logins atomic.Int64
}

func (s *fullServer) Connect(context.Context) (driver.Conn, error) {
	s.logins.Add(1)
	return nil, errors.New("too many connections")
}

func TestTheSparePoolDoesNotFloodAFullServerWithLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var server fullServer
		first, spare, err := OpenOwnDBs(&server, time.Hour)
		require.NoError(t, err)
		defer first.Close()
		defer spare.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 4*spareLoginPause-time.Millisecond)
		defer cancel()
		for range 1000 {
			go func() { _ = spare.PingContext(ctx) }()
		}
		<-ctx.Done()
		require.LessOrEqual(t, server.logins.Load(), int64(5*OwnConnections))
	})
}

func TestReplacementsAllowAllConnectionsAtOnceAndThenOneASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Replacements
		allowedAfter := func(pause time.Duration) (n int) {
			_ = backoff.Sleep(t.Context(), pause)
			for range 100 {
				if r.Allow() {
					n++
				}
			}
			return n
		}
		require.Equal(t, 2*OwnConnections, allowedAfter(0))
		require.Zero(t, allowedAfter(time.Second/2))
		require.Equal(t, 1, allowedAfter(time.Second/2))
		require.Equal(t, 2*OwnConnections, allowedAfter(time.Hour))
	})
}
