package jobtest

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

func TestAPausedJobGetsNoLock(t *testing.T) {
	for name, waitsAlready := range map[string]bool{"asks later": false, "waits already": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &suite{
					test: t, server: mem.NewServer(), tokenOf: fencelock.Lock.Token,
					locate: func(*Process) string { return "" },
				}
				other, err := mem.New(s.server)
				held, ask := testlock.Acquire(t, testlock.Open(t, other, err), "n"), make(chan struct{})
				p := startProcess(s, new(story), new(role), 1, func(ctx context.Context, p *Process) error {
					<-ask
					_, failure := p.Locker().Acquire(ctx, "n")
					return failure
				})
				defer p.interrupt()
				if waitsAlready {
					ask <- struct{}{}
					synctest.Wait()
				}

				go p.step(nil, "a request of the client's own goroutine")
				<-p.paused
				require.NoError(t, held.Release(t.Context()))
				close(ask)
				synctest.Wait()
				require.Empty(t, s.server.Held())

				p.resume()
				<-p.done
				require.NoError(t, p.err)
				require.Len(t, s.server.Held(), 1)
			})
		})
	}
}
