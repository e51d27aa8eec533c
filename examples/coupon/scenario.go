//go:build unix

package main

import (
	"context"
	"fmt"
	"time"
)

// scenario is what happens to a sale.
type scenario struct {
	name    string
	about   string
	length  time.Duration                  // unless -d is given
	work    time.Duration                  // unless -work is given
	coupons func(length time.Duration) int // unless -coupons is given
	fences  []fenceKind                    // unless -fence is given
	rate    int                            // requests that arrive each second; 0: a crowd of users who ask again and again

	// fault strikes now and again while a holder is inside its critical section.
	fault func(ctx context.Context, r *run, holder *instance) error
	// alone: the arms run one after the other, since they measure throughput.
	alone bool
}

// A rush leaves out the tokens that cost a trip of their own for each coupon:
// they cannot keep up with it.
var scenarios = []scenario{
	{
		name: "normal", about: "nothing goes wrong",
		length: usual, work: work, coupons: fourASecond, fences: fences,
	},
	{
		name: "clock-step", about: "the clocks of two Redis servers jump, so the lock expires early",
		length: usual, work: work, coupons: fourASecond, fences: fences, fault: stepClocks,
	},
	{
		name: "pause", about: "the holder is stopped for longer than the TTL",
		length: usual, work: work, coupons: fourASecond, fences: fences, fault: pauseHolder,
	},
	{
		name: "load", about: "as many sales as the lock allows",
		length: usual, coupons: aMillion, fences: fences, alone: true,
	},
	{
		name: "rush", about: "1,000 buyers arrive each second",
		length: 30 * time.Second, coupons: thousandASecond, fences: []fenceKind{fenceNone, fenceQuorum}, rate: 1000, alone: true,
	},
}

const (
	usual       = 25 * time.Second // as in the published experiment
	briefLength = 5 * time.Second
	work        = 200 * time.Millisecond
)

// The story is what runs unless scenarios are named.
const story = "normal,clock-step,pause"

func fourASecond(length time.Duration) int     { return max(1, int(4*length.Seconds())) }
func aMillion(time.Duration) int               { return 1_000_000 }
func thousandASecond(length time.Duration) int { return max(1, int(1000*length.Seconds())) }

// stepClocks lets the clocks of two of the three nodes jump by the TTL, so that the holder's keys expire at once. Then
// somebody else gets the lock before the holder has finished. If the keys lived a little longer, that would only happen
// now and then.
func stepClocks(ctx context.Context, r *run, _ *instance) error {
	return r.servers.step(ctx, r.sale.name, r.TTL)
}

// pauseHolder stops the holder's process for longer than its TTL, as a garbage
// collection, a full disk or a moving virtual machine would.
func pauseHolder(_ context.Context, r *run, holder *instance) error {
	return holder.pauseFor(r.TTL * 3 / 2)
}

func findScenario(name string) (scenario, error) {
	for _, s := range scenarios {
		if s.name == name {
			return s, nil
		}
	}
	return scenario{}, fmt.Errorf("there is no scenario %q; use normal, clock-step, pause, load or rush", name)
}
