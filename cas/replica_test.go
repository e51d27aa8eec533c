package cas_test

import (
	"context"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/locktest"
)

// lagging is a faulty Store: one read in five goes to a replica that gets each write late.
type lagging struct {
	*mapStore

	mu       sync.Mutex
	random   *rand.Rand
	previous map[string]cas.Snapshot // what the last Put has replaced
}

func (s *lagging) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, err := s.mapStore.Get(ctx, key)
	if time.Since(r.Written) < 5*time.Millisecond && s.random.IntN(5) == 0 {
		r = s.previous[key]
		r.Now = time.Now()
	}
	return r, err
}

func (s *lagging) Put(ctx context.Context, key string, data []byte, old string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before, _ := s.mapStore.Get(ctx, key)
	version, err := s.mapStore.Put(ctx, key, data, old)
	if err == nil {
		s.previous[key] = before
	}
	return version, err
}

// throttling is a correct Store that refuses a write if it has accepted so many in this second.
type throttling struct {
	*mapStore
	limit int

	mu     sync.Mutex
	second int64
	writes int
}

func (s *throttling) Put(ctx context.Context, key string, data []byte, old string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now().Unix(); now != s.second {
		s.second, s.writes = now, 0
	}
	if s.writes++; s.writes > s.limit {
		return "", cas.ErrThrottled
	}
	return s.mapStore.Put(ctx, key, data, old)
}

// A failure cannot be taken back, and the case does not run with -short. So a child process runs it.
func TestTheSuiteFindsStaleReads(t *testing.T) {
	t.Parallel()
	const childEnv, theCase = "FENCELOCK_TEST_ONE_CASE", "ReleasedLockIsFreeAtOnce"
	lags := func(s *mapStore) cas.Store {
		return &lagging{mapStore: s, random: rand.New(rand.NewPCG(1, 2)), previous: map[string]cas.Snapshot{}}
	}
	allows := func(limit int) func(*mapStore) cas.Store {
		return func(s *mapStore) cas.Store { return &throttling{mapStore: s, limit: limit} }
	}
	for name, c := range map[string]struct {
		wrap  func(*mapStore) cas.Store
		short bool
		want  string // the result of the case, or nothing if it must not run
	}{
		"LaggingReplica":    {lags, false, "FAIL"},
		"NotWithShort":      {lags, true, ""},
		"ThrottledGrants":   {allows(20), false, "PASS"},
		"ThrottledReleases": {allows(21), false, "PASS"},
		"OneWriteASecond":   {allows(1), false, "PASS"},
	} {
		t.Run(name, func(t *testing.T) {
			if os.Getenv(childEnv) != "" {
				runSuite(t, c.wrap)
				return
			}
			path := t.Name() + "/" + theCase
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run="+path)
			child.Env = append(os.Environ(), childEnv+"=1")
			if c.short {
				child.Args = append(child.Args, "-test.short")
			}
			out, err := child.CombinedOutput()
			require.Equal(t, c.want == "FAIL", err != nil, "%v:\n%s", err, out)
			switch c.want {
			case "":
				require.NotContains(t, string(out), theCase)
			case "FAIL":
				require.Contains(t, string(out), "a replica that lags")
			default:
				require.Contains(t, string(out), "--- PASS: "+path)
			}
		})
	}
}

func runSuite(t *testing.T, wrap func(*mapStore) cas.Store) {
	locktest.RunSynctest(t, func(*testing.T) locktest.Backend {
		s := wrap(&mapStore{records: map[string]cas.Snapshot{}})
		return locktest.Backend{Unfair: true, New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			l, err := cas.New(s, opts...)
			require.NoError(t, err)
			return l
		}}
	})
}
