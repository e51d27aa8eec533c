package cas_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/casrecord"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/locktest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	t.Run("NewNames", func(t *testing.T) { conform(t, false, 3*time.Second) })
	// The suite uses new names, so above its cancellations hit the first wait and not a write.
	t.Run("KnownNames", func(t *testing.T) { conform(t, true, 3*time.Second) })
	t.Run("DefaultTTL", func(t *testing.T) { conform(t, false, 0) })
}

// This is all that the package comment of locktest asks for.
func TestStoreOfTheExampleConforms(t *testing.T) {
	t.Parallel()
	locktest.RunSynctest(t, func(*testing.T) locktest.Backend {
		s := &mapStore{records: map[string]cas.Snapshot{}}
		return locktest.Backend{Unfair: true, New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			l, err := cas.New(s, opts...)
			require.NoError(t, err)
			return l
		}}
	})
}

func conform(t *testing.T, known bool, ttl time.Duration) {
	locktest.RunSynctest(t, func(*testing.T) locktest.Backend {
		s := newServer()
		if known {
			s.seeded = map[string]bool{}
		}
		must := func(t testing.TB, store cas.Store, opts []fencelock.Option) locktest.Locker {
			l, err := cas.New(store, opts...)
			require.NoError(t, err)
			return l
		}
		return locktest.Backend{
			New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return must(t, s, opts) },
			Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
				via := &link{Store: s}
				return must(t, via, opts), via
			},
			Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
				return must(t, failing{errBroken}, opts)
			},
			Broken: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
				return must(t, failing{cas.ErrDenied}, opts)
			},
			Delete:  func(_ testing.TB, name string) { s.delete(name) },
			Residue: func(testing.TB) []string { return s.held() },
			Commands: func(testing.TB) (n int) {
				s.locked(func() { n = s.gets + s.puts })
				return n
			},
			TTL:      ttl,
			Unfair:   true,
			Features: locktest.MinHold | locktest.Holder,
		}
	})
}

// held returns the keys whose records have an owner.
func (s *server) held() (keys []string) {
	s.locked(func() {
		for key, r := range s.records {
			if rec, err := casrecord.Decode(r.Data); err != nil || rec.Owner != "" {
				keys = append(keys, key)
			}
		}
	})
	return keys
}

// disturbed is a Store behind a testcas.Network, on a server whose clock is ahead by skew.
type disturbed struct {
	*mapStore
	network *testcas.Network
	skew    time.Duration
}

func (d disturbed) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	s, err := testcas.Send(ctx, d.network, func(ctx context.Context) (cas.Snapshot, error) { return d.mapStore.Get(ctx, key) })
	s.Now, s.Written = s.Now.Add(d.skew).Truncate(time.Second), s.Written.Truncate(time.Second)
	return s, err
}

func (d disturbed) Put(ctx context.Context, key string, data []byte, version string) (string, error) {
	return testcas.Send(ctx, d.network, func(ctx context.Context) (string, error) { return d.mapStore.Put(ctx, key, data, version) })
}

// Every other process reads from a server whose clock is off by as much as we allow.
func TestTorture(t *testing.T) {
	t.Parallel()
	grants := 50_000
	if testing.Short() {
		grants = 1000
	}
	synctest.Test(t, func(t *testing.T) {
		s, skew := newServer(), time.Duration(0)
		testcas.Torture(t, 3*time.Second, grants, func(n *testcas.Network, opts ...fencelock.Option) (*cas.Locker, error) {
			skew = time.Second - skew
			return cas.New(disturbed{&s.mapStore, n, skew}, opts...)
		})
	})
}
