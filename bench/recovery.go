package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The workload recovery is an open loop: jobs arrive at a fixed rate, however slow the earlier ones
// are, and give up at a deadline. It measures for how long an overload outlasts its cause.
//
// The pool is small and the server is far away, so that the pool is the limit, and not the
// processor. The runs of the services therefore overlap, each with its own process, proxy and
// names. They start several seconds apart, because two overloads of PostgreSQL at once can saturate
// two cores.
//
// A round trip takes 40 ms, and the normal load uses 70 % of the capacity of four pooled
// connections. So jobs with more round trips arrive at a lower rate, which the command prints. Each
// Locker also holds one lock with a TTL of 30 s throughout.
//
// # The peers
//
// The peer is redislock for redis, redsync for redlock, the database's own lock for NewAdvisory and
// WithTxLock, and a hand-written lease for the others. They do not all do the same work as we do:
//
//   - mysql.NewAdvisory runs at a third of its peer's rate, because it needs more round trips and
//     can use only two of the four connections for its jobs' locks.
//   - pg.NewAdvisory has an advantage over its peer: it locks outside the pool. The benchmark's
//     server allows 400 connections. With PostgreSQL's default of 100, the spike uses them all up.
//   - If a job gives up after it has sent its request for a lock, we send a release in case the
//     server has granted it. The hand-written leases omit that release, so such a lock stays held
//     until it expires.
//
// # Reading the figures
//
// Each figure comes from a single run. A recovery time can differ by a few seconds in another run,
// and by over ten for pg.NewAdvisory, its peer, and the hand-written lease table on PostgreSQL. A
// brief, late dip below 90 % also gives a high figure. The column "% ok after" tells such a dip
// from a lasting overload.
//
// The workload has no name that every job needs. We measured that case separately, for pg.NewLease
// with 50 names per job, a pool of 20, a round trip of 2 ms, and evenly spaced arrivals at 70 % of
// capacity. After a stall of 5 s, all jobs can fail for 15 s or longer, while a lease that polls
// recovers. A limit of eight concurrent jobs cures that.
const (
	servicePool  = 4 // connections
	serviceDelay = 40 * time.Millisecond
	serviceLoad  = 0.7 // of the round trips that the pool can make
	jobDeadline  = time.Second
	normalShare  = 0.9 // of the jobs that arrive in a normal second, at least this share succeeds
	steadyFor    = 5   // normal seconds with which a run must end to count as recovered
)

// overload is the timetable of a run.
type overload struct {
	Before, During, After int  // seconds
	Stagger               int  // seconds between the starts of two services
	Factor                int  // by which the rate is multiplied during the overload
	Stall                 bool // during the overload, the proxy holds back all bytes
}

// recoveries returns a scene of the workload recovery.
func recoveries(name, cause string, o overload) workload {
	const what = "%d s of %s, with a pool of %d, a round trip of %v and a deadline of %v"
	return workload{
		name: name, overload: &o, slow: true,
		what: fmt.Sprintf(what, o.During, cause, servicePool, serviceDelay, jobDeadline),
	}
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// rates returns how many jobs arrive in each second.
func (o overload) rates(normal int) []int {
	rates := make([]int, o.Before+o.During+o.After)
	for second := range rates {
		rates[second] = normal
		if second >= o.Before && second < o.Before+o.During {
			rates[second] *= o.Factor
		}
	}
	return rates
}

// notRecovered stands for the seconds of a service that did not recover within the run.
const notRecovered = -1

// secondsToRecover returns the first second from which all are normal. In each second, rate jobs
// have arrived, and succeeded says how many of those ended without an error before their deadline.
func secondsToRecover(succeeded []int, rate int) int {
	first := len(succeeded)
	for first > 0 && float64(succeeded[first-1]) >= normalShare*float64(rate) {
		first--
	}
	if len(succeeded)-first < steadyFor {
		return notRecovered
	}
	return first
}

func percentSucceeded(succeeded []int, rate int) int {
	sum := 0
	for _, n := range succeeded {
		sum += n
	}
	return 100 * sum / (rate * len(succeeded))
}

// recoveryRow is what one service did in one run.
type recoveryRow struct {
	Workload string `json:"workload"`
	Who      string `json:"who"`
	Rate     int    `json:"offered_per_s"`
	Seconds  int    `json:"seconds_to_recover"` // or notRecovered
	Before   int    `json:"percent_before"`     // of the jobs succeeded
	After    int    `json:"percent_after"`
	served
}

func (w workload) newRecoveryRow(s service, got served) recoveryRow {
	o, rate := w.overload, s.rate()
	before := got.Succeeded[:o.Before-1] // the jobs of the last second run into the overload
	after := got.Succeeded[o.Before+o.During:]
	return recoveryRow{
		Workload: w.name, Who: s.who, Rate: rate, Seconds: secondsToRecover(after, rate),
		Before: percentSucceeded(before, rate), After: percentSucceeded(after, rate), served: got,
	}
}

// runningService is the worker of a service, and the proxies through which it reaches its servers.
type runningService struct {
	service
	worker  *process
	proxies []*testserver.Proxy
}

// runRecovery runs the services that the flag -who chooses, once.
func (w workload) runRecovery(ctx context.Context, m *machine, who string) ([]recoveryRow, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	all, err := w.employServices(ctx, m, who)
	if err != nil {
		return nil, err
	}
	rows := make([]recoveryRow, len(all))
	err = inParallel(len(all), len(all), func(i int) error {
		got, runErr := all[i].run(ctx, *w.overload, w.overload.startOf(i, all))
		if runErr != nil {
			return fmt.Errorf("%s: %w", all[i].who, runErr)
		}
		rows[i] = w.newRecoveryRow(all[i].service, got)
		return nil
	})
	return rows, err
}

// startOf returns how long all[i] waits before it starts.
func (o overload) startOf(i int, all []runningService) time.Duration {
	if i > 0 && all[0].who == runsAlone {
		return seconds(o.Before + o.During + o.After + (i-1)*o.Stagger)
	}
	return seconds(i * o.Stagger)
}

// employServices starts the workers, which end with ctx. Their proxies end with m.
func (w workload) employServices(ctx context.Context, m *machine, who string) ([]runningService, error) {
	var all []runningService
	for _, s := range services {
		if !isChosen(who, s.kind, s.who) {
			continue
		}
		r, target := runningService{service: s}, m.server(s.kind)
		if target.missing != nil {
			fmt.Fprintf(os.Stderr, "%s: %s is left out: %v\n", w.name, s.who, target.missing)
			continue
		}
		var hosts []string
		err := m.Try(func() {
			for _, host := range target.hosts {
				p := testserver.NewProxy(m, host)
				r.proxies, hosts = append(r.proxies, p), append(hosts, p.Addr())
			}
		})
		if err != nil {
			return nil, err
		}
		target.hosts = hosts
		r.worker, err = employ(ctx, order{Who: s.who, Addrs: target.addrs(), Overload: w.overload})
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return all, nil
}

// run starts the service after a pause, and takes it through o.
func (r runningService) run(ctx context.Context, o overload, pause time.Duration) (served, error) {
	if err := backoff.Sleep(ctx, pause); err != nil {
		return served{}, err
	}
	r.eachProxy(func(p *testserver.Proxy) { p.Delay(testserver.ToClient, serviceDelay, 0) })
	if err := r.worker.start(); err != nil {
		return served{}, err
	}
	if o.Stall {
		freeze := time.AfterFunc(seconds(o.Before), func() {
			r.eachProxy(func(p *testserver.Proxy) { p.Freeze(testserver.Both) })
		})
		defer freeze.Stop()
		heal := time.AfterFunc(seconds(o.Before+o.During), func() { r.eachProxy((*testserver.Proxy).Heal) })
		defer heal.Stop()
	}
	got, err := r.worker.result()
	return got.Served, err
}

func (r runningService) eachProxy(f func(*testserver.Proxy)) {
	for _, p := range r.proxies {
		f(p)
	}
}

// reportRecovery runs w and prints its rows.
func (w workload) reportRecovery(ctx context.Context, m *machine, who string, out io.Writer, asJSON bool) error {
	rows, err := w.runRecovery(ctx, m, who)
	if err != nil {
		return err
	}
	if !asJSON {
		printRecovery(out, w, rows)
		return nil
	}
	for _, r := range rows {
		if err = json.NewEncoder(out).Encode(r); err != nil {
			return err
		}
	}
	return nil
}

func printRecovery(out io.Writer, w workload, rows []recoveryRow) {
	const columns = "%-42s %6v %12v %11v %10v %6v %10v %6v\n"
	_, _ = fmt.Fprintf(out, "\n%s: %s\n", w.name, w.what)
	_, _ = fmt.Fprintf(out, columns, "", "jobs/s", "s to recover", "% ok before", "% ok after", "leader",
		"goroutines", "lag ms")
	for _, r := range rows {
		took := fmt.Sprint(r.Seconds)
		if r.Seconds == notRecovered {
			took = fmt.Sprint("over ", w.overload.After-steadyFor)
		}
		_, _ = fmt.Fprintf(out, columns, r.Who, r.Rate, took, r.Before, r.After, r.Leader, r.Routines, r.Lag)
	}
}
