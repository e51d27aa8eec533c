package clientgo

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// BenchmarkHandOver measures the time from the end of a leader until the waiting candidate leads.
// Both kinds have a lease of 15 s; client-go's other times are the defaults of Kubernetes' own
// controllers. Each iteration runs 21 elections side by side.
func BenchmarkHandOver(b *testing.B) {
	ends := map[string]func(*candidate){"release": func(c *candidate) { c.release() }, "crash": (*candidate).crash}
	kinds := map[string]elector{"fencelock": ours(15 * time.Second), "client-go": theirs(15*time.Second, 10*time.Second, 2*time.Second, true)}
	for _, end := range []string{"release", "crash"} {
		for _, kind := range []string{"fencelock", "client-go"} {
			b.Run(end+"/"+kind, func(b *testing.B) {
				var all []time.Duration
				for b.Loop() {
					all = append(all, handOvers(b, kinds[kind], ends[end])...)
				}
				slices.Sort(all)
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(all[len(all)/2].Seconds(), "s/median")
				b.ReportMetric(all[len(all)-1].Seconds(), "s/max")
			})
		}
	}
}

func handOvers(b *testing.B, kind elector, end func(*candidate)) []time.Duration {
	server := testserver.SharedKube(b)
	namespace, times := server.NewNamespace(), make([]time.Duration, 21)
	var running sync.WaitGroup
	for i := range times {
		running.Go(func() {
			l := lease{server, namespace, fmt.Sprint("lease-", i)}
			leader := start(b, l, kind)
			assert.NotNil(b, leader.term(time.Minute))
			next := start(b, l, kind)
			time.Sleep(time.Second + rand.N(5*time.Second)) // any phase of renewals and polls
			ended := time.Now()
			end(leader)
			assert.NotNil(b, next.term(time.Minute))
			times[i] = time.Since(ended)
		})
	}
	running.Wait()
	return times
}
