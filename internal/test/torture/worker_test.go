package torture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
)

// job is what a worker process gets to do, until its input ends.
type job struct {
	Worker   int
	Backend  string
	Servers  []string // as the worker is to reach them
	TTL      time.Duration
	Seed     uint64
	Journal  string
	Register string
}

// goroutines of each worker that use its Locker. On SQL servers, one more uses TxLock. With SQL
// leases, yet another mixes them with WithTxLock.
const goroutines = 2

// work is the main function of a worker process.
func work(args []string, in io.Reader, out io.Writer) error {
	var j job
	if err := json.Unmarshal([]byte(args[0]), &j); err != nil {
		return err
	}
	log, err := openJournal(j.Journal, j.Worker)
	if err != nil {
		return err
	}
	s, err := dialStorage(j.Register)
	if err != nil {
		return err
	}
	l, err := backends[j.Backend].open(j.Servers, fencelock.TTL(j.TTL), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind == fencelock.EventAcquire && e.Passed {
			log.log(event{Kind: pass, End: true, Name: e.Name, Token: e.Token})
		}
	}))
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var all sync.WaitGroup
	all.Go(func() { watchStalls(ctx, log) })
	for g := range uint64(goroutines) {
		all.Go(func() {
			w := worker{job: j, Rand: rand.New(rand.NewPCG(j.Seed, uint64(j.Worker)<<8|g)), log: log, storage: s, l: l, shares: shares(l)}
			for ctx.Err() == nil {
				w.turn(ctx)
			}
		})
	}
	if database, isSQL := l.(sqlLocker); isSQL {
		all.Go(func() {
			w := worker{job: j, Rand: rand.New(rand.NewPCG(j.Seed, uint64(j.Worker)<<8|goroutines)), log: log}
			for ctx.Err() == nil {
				w.transact(ctx, "tx-", database.increment)
			}
		})
	}
	if database, isSQL := l.(sqlLocker); isSQL && strings.HasSuffix(j.Backend, "-lease") {
		all.Go(func() {
			w := worker{job: j, Rand: rand.New(rand.NewPCG(j.Seed, uint64(j.Worker)<<8|(goroutines+1))), log: log}
			for ctx.Err() == nil {
				w.transact(ctx, mixedPrefix, w.mixedIncrementer(database))
			}
		})
	}
	fmt.Fprintln(out, "ready")
	_, _ = io.Copy(io.Discard, in)
	stop()
	all.Wait()
	closing, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return l.Close(closing)
}

// worker is one goroutine that uses the locks.
type worker struct {
	job
	*rand.Rand
	log     *journal
	storage *storage
	l       locker
	shares  bool
}

// shares reports whether the locks of l can be shared. It sends nothing, because its context has ended.
func shares(l locker) bool {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := l.TryAcquire(ended, "x", fencelock.Shared())
	return !errors.Is(err, errors.ErrUnsupported)
}

func (w *worker) anyName() string {
	names := currentNames()
	return names[w.IntN(len(names))]
}

// turn is one acquisition and what is done with it.
func (w *worker) turn(ctx context.Context) {
	name := w.anyName()
	var opts []fencelock.Option
	shared := w.shares && w.IntN(2) == 0
	if shared {
		opts = append(opts, fencelock.Shared())
	}
	e := w.log.begin(event{Kind: acquire, Name: name, Shared: shared})
	lock, err := w.acquire(ctx, name, opts...)
	switch {
	case err == nil && ctx.Err() != nil: // at the end others may have had it before who have not logged it
		w.log.end(e, failed, errors.Join(ctx.Err(), lock.Release(context.WithoutCancel(ctx))))
		return
	case err == nil:
	case errors.Is(err, fencelock.ErrHeld):
		w.log.end(e, refused, err)
		w.pause(ctx, 20*time.Millisecond)
		return
	default:
		w.log.end(e, failed, err)
		w.pause(ctx, 100*time.Millisecond)
		return
	}
	hold := e.ID
	e.Token = lock.Token()
	w.log.end(e, ok, nil)
	released := make(chan struct{})
	told := make(chan struct{})
	go func() {
		defer close(told)
		select {
		case <-lock.Lost():
			w.log.log(event{Kind: lost, End: true, Name: name, Token: lock.Token(), Hold: hold, Error: fmt.Sprint(lock.Err())})
		case <-released:
		}
	}()

	// Sometimes it works on for long, without looking whether it still has the lock.
	most := 5 * time.Millisecond
	if w.IntN(16) == 0 {
		most = w.TTL / 2
	}
	for i := range 1 + w.IntN(5) {
		w.write(name, lock.Token(), hold, fmt.Sprintf("%d.%d.%d", w.Worker, hold, i))
		time.Sleep(rand.N(most)) // whatever ctx says
	}

	close(released)
	<-told
	e = w.log.begin(event{Kind: release, Name: name, Token: lock.Token(), Hold: hold})
	closing, cancel := context.WithTimeout(context.Background(), 2*w.TTL)
	defer cancel()
	switch err := lock.Release(closing); {
	case err == nil:
		w.log.end(e, ok, nil)
	case errors.Is(err, fencelock.ErrLost):
		w.log.end(e, refused, err)
	default:
		w.log.end(e, failed, err)
	}
}

func (w *worker) acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	if w.IntN(4) == 0 {
		return w.l.TryAcquire(ctx, name, opts...)
	}
	return w.l.Acquire(ctx, name, append(opts, fencelock.Wait(rand.N(3*w.TTL)))...)
}

func (w *worker) write(name string, t fencelock.Token, hold int, value string) {
	e := w.log.begin(event{Kind: write, Name: name, Token: t, Value: value, Hold: hold})
	a, err := w.storage.ask(request{name, t, value})
	switch {
	case err != nil:
		w.log.end(e, failed, err)
	case a.Admitted:
		w.log.end(e, ok, nil)
	default:
		w.log.end(e, refused, nil)
	}
}

func (w *worker) pause(ctx context.Context, most time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(w.N(most)):
	}
}

// N is a random duration.
func (w *worker) N(most time.Duration) time.Duration {
	return time.Duration(w.Int64N(int64(most)))
}

// watchStalls logs when this process did not get to run, for whatever reason.
func watchStalls(ctx context.Context, log *journal) {
	const tick = 2 * time.Millisecond
	t := time.NewTicker(tick)
	defer t.Stop()
	for last := now(); ctx.Err() == nil; {
		<-t.C
		at := now()
		if at-last > 5*tick {
			e := event{Kind: stall, At: last}
			e.ID = log.log(e)
			e.At, e.End = at, true
			log.log(e)
		}
		last = at
	}
}
