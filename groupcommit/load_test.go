package groupcommit

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/backoff"
)

func TestRejectedRequestsFailAloneAtABoundedCost(t *testing.T) {
	for bad, maxRuns := range map[int]int{1: 35, 10: 200, 100: 800, 500: 1400, 1000: 1007} {
		requests := rand.New(rand.NewPCG(1, 2)).Perm(1000)
		for i := range requests {
			requests[i] -= bad
		}
		runs, committed := 0, []int{}
		with(t, Config{}, locked(ms, func(ctx context.Context, group []*call) error {
			runs++
			err := echo(ctx, group)
			for _, c := range group {
				if err == nil {
					committed = append(committed, c.Request)
				}
				c.Request = 0 // no later run may see this
			}
			return err
		}), func(t *testing.T, q *queue) {
			began := time.Now()
			for i, got := range ask(t.Context(), q, requests...)() {
				if requests[i] < 0 {
					require.Equal(t, answer{0, fmt.Errorf("%w: %d", ErrRejected, requests[i])}, got)
				} else {
					require.Equal(t, answer{requests[i], nil}, got)
				}
			}
			require.Equal(t, time.Duration(runs)*ms, time.Since(began), "a rejection needs no pause")
		})
		t.Logf("%d of 1000 are bad: %d runs", bad, runs)
		require.LessOrEqual(t, runs, maxRuns)
		require.Equal(t, slices.DeleteFunc(requests, func(r int) bool { return r < 0 }), committed)
	}
}

// arrive starts n callers at a fixed rate, and returns a function that counts their successes.
func arrive(t *testing.T, q *queue, n int, gap time.Duration) (served func() int) {
	var callers sync.WaitGroup
	var count atomic.Int64
	for range n {
		callers.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := q.Do(ctx, "a", 1); err == nil {
				count.Add(1)
			}
		})
		time.Sleep(gap)
	}
	return func() int {
		callers.Wait()
		return int(count.Load())
	}
}

func TestWithoutErrRejectedAClientThatRetriesABadRequestFailsOnlySome(t *testing.T) {
	for retry, minServed := range map[time.Duration]int{50 * ms: 850, 0: 450} {
		with(t, Config{}, locked(5*ms, func(ctx context.Context, group []*call) error {
			if echo(ctx, group) != nil {
				return errDown
			}
			return nil
		}), func(t *testing.T, q *queue) {
			ctx := within(t, 3*time.Second)
			go func() {
				for ; ctx.Err() == nil; time.Sleep(retry) {
					_, _ = q.Do(ctx, "a", -1)
				}
			}()
			served := arrive(t, q, 1000, 3*ms+1)()
			t.Logf("a retry after %v: %d of 1000 are served", retry, served)
			require.GreaterOrEqual(t, served, minServed)
		})
	}
}

func TestAnOutageCostsAboutTenRunsASecond(t *testing.T) {
	for takes, maxRuns := range map[bool]int{false: 31, true: 44} {
		runs := 0
		with(t, Config{}, func(_ context.Context, _ string, take taker) error {
			if runs++; takes {
				_, _ = take()
			}
			return errDown
		}, func(t *testing.T, q *queue) { arrive(t, q, 1000, 3*ms) })
		require.LessOrEqual(t, runs, maxRuns)
	}
}

// A campaign begins each second. Each caller has left before the next one arrives, so the pause
// must outlast the callers of its key.
func TestAnOutageCostsFewRunsForKeysThatComeAndGo(t *testing.T) {
	var runs atomic.Int64
	with(t, Config{}, func(context.Context, string, taker) error {
		runs.Add(1)
		return errDown
	}, func(t *testing.T, q *queue) {
		for i := range 3000 {
			ctx := within(t, ms-1) // so that no pause ends at the very moment when a caller leaves
			_, err := q.Do(ctx, fmt.Sprint("campaigns/", i/1000), i)
			require.Error(t, err)
			<-ctx.Done()
		}
	})
	require.EqualValues(t, 30, runs.Load())
}

// The job serves 4,000 requests a second, and 500 normally arrive.
func TestTheQueueRecoversUnderArrivalsAtAFixedRate(t *testing.T) {
	for name, trouble := range map[string]struct{ stall, outage, gap time.Duration }{
		"a stall":   {stall: 12 * time.Second, gap: 2 * ms},
		"an outage": {outage: 12 * time.Second, gap: 2 * ms},
		"a spike":   {gap: ms / 20},
	} {
		var began time.Time
		with(t, Config{}, locked(50*ms, func(ctx context.Context, group []*call) error {
			if time.Since(began) < trouble.outage {
				return errDown
			}
			return errors.Join(backoff.Sleep(ctx, trouble.stall-time.Since(began)), echo(ctx, group))
		}), func(t *testing.T, q *queue) {
			began = time.Now()
			during := arrive(t, q, 6000, trouble.gap)
			arrive(t, q, 250, 2*ms)
			require.Equal(t, 1000, arrive(t, q, 1000, 2*ms)(), name)
			require.Less(t, during(), 6000, name)
		})
	}
}

// The pool serves 250 runs a second, and 200 arrive, each for a key of its own.
func TestManyKeysRecoverAfterAStallOfTheirPool(t *testing.T) {
	var pool chan struct{}
	var failed atomic.Int64
	with(t, Config{}, func(ctx context.Context, key string, take taker) error {
		select {
		case pool <- struct{}{}:
			defer func() { <-pool }()
			return locked(4*ms, echo)(ctx, key, take)
		case <-ctx.Done():
			return ctx.Err()
		}
	}, func(t *testing.T, q *queue) {
		pool = make(chan struct{}, 1)
		pool <- struct{}{}
		time.AfterFunc(5*time.Second, func() { <-pool })
		for i := range 6000 {
			ctx := within(t, time.Second)
			go func() {
				if _, err := q.Do(ctx, fmt.Sprint(i), 1); err != nil && i >= 1000 {
					failed.Add(1)
				}
			}()
			time.Sleep(5 * ms)
		}
	})
	require.Zero(t, failed.Load(), "of the callers who came after the stall")
}

// A randomStore is the store of one key. Without a mutex, the race detector sees jobs that overlap.
type randomStore struct {
	*rand.Rand
	running bool
	commits map[int]int // by request
}

func (s *randomStore) job(ctx context.Context, t *testing.T, maxSize int, take taker) error {
	assert.False(t, s.running)
	s.running = true
	defer func() { s.running = false }()
	fate := s.IntN(20)
	if time.Sleep(time.Duration(s.IntN(11)) * ms); fate == 0 {
		return errDown
	}
	group, err := take()
	if err != nil {
		return err
	}
	assert.True(t, 1 <= len(group) && len(group) <= maxSize)
	s.Shuffle(len(group), func(i, j int) { group[i], group[j] = group[j], group[i] })
	if err = errors.Join(echo(ctx, group), backoff.Sleep(ctx, time.Duration(s.IntN(4))*ms)); err != nil {
		return err
	}
	for _, c := range group {
		s.commits[c.Request]++
	}
	switch fate {
	case 1:
		panic("after the commit")
	case 2:
		runtime.Goexit()
	case 3:
		return backoff.Sleep(ctx, time.Hour)
	}
	return nil
}

// All times are whole milliseconds, so that many events coincide.
func TestEachAnswerIsTrueUnderRandomFaults(t *testing.T) {
	seeds := uint64(1000)
	if testing.Short() {
		seeds = 100
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { simulate(t, seed) })
	}
}

func simulate(t *testing.T, seed uint64) {
	random, stores := rand.New(rand.NewPCG(seed, 0)), make(map[string]*randomStore)
	for key := range uint64(3) {
		source := rand.New(rand.NewPCG(seed, key+1))
		stores[fmt.Sprint(key)] = &randomStore{Rand: source, commits: make(map[int]int)}
	}
	config := Config{MaxSize: 1 + random.IntN(10), Timeout: time.Duration(10+random.IntN(20)) * ms}
	checks := make([]func(), 100)
	with(t, config, func(ctx context.Context, key string, take taker) error {
		return stores[key].job(ctx, t, config.MaxSize, take)
	}, func(bubble *testing.T, q *queue) {
		for i := range checks {
			key, request, limit := fmt.Sprint(random.IntN(3)), i+1, time.Duration(random.IntN(60))*ms
			if random.IntN(10) == 0 {
				request = -request
			}
			ctx, began := within(bubble, limit), time.Now()
			go func() {
				result, err := q.Do(ctx, key, request)
				took := time.Since(began)
				checks[i] = func() {
					require.LessOrEqual(t, took, limit+config.Timeout)
					switch commits := stores[key].commits[request]; {
					case err == nil:
						require.Equal(t, []int{request, 1}, []int{result, commits})
					case errors.Is(err, context.DeadlineExceeded):
						require.True(t, result == 0 && commits == 0 && took >= limit)
					case errors.Is(err, ErrRejected):
						require.True(t, result == 0 && commits == 0 && request < 0)
					default:
						require.True(t, result == 0 && commits <= 1)
					}
				}
			}()
			time.Sleep(time.Duration(random.IntN(3)) * ms)
		}
	})
	for _, check := range checks {
		check()
	}
}
