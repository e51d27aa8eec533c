package redlock

import (
	"context"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/redismigrate"
)

// Migration says what [Migrate] has done. The numbers are sums over all nodes.
type Migration struct {
	Counters  int // token counters that were carried over
	Unchanged int // old counters whose present counter was already up to date

	// Warnings describe old records that need attention, such as those of another prefix.
	Warnings []string
}

// Migrate carries the token counters of format 1 over to the present keys, at each node; see
// [the changelog]. Without it, tokens that were ahead of the clocks fall. Data of later formats
// needs no migration. It accepts only the option [fencelock.Prefix]: call it once for each prefix
// that you use. A fence on one of the nodes needs the Migrate of package redis.
//
// Stop all processes of format 1 first. Where both counters exist, Migrate keeps the greater one,
// and it leaves the old keys in place. So it is safe to run it from several processes at once, and
// again after an error.
//
// A majority is not enough: a node that is left out is like one that has lost its data. So if a
// node fails, Migrate does the others and returns an error that names it.
//
// [the changelog]: https://github.com/fencelock/fencelock/blob/main/CHANGELOG.md#from-format-1
func Migrate(ctx context.Context, nodes []redis.UniversalClient, opts ...fencelock.Option) (Migration, error) {
	set, err := lease.Options("redlock.Migrate", option.ForNames, opts)
	if err != nil {
		return Migration{}, err
	}
	d, err := newDriver(nodes, set)
	if err != nil {
		return Migration{}, fmt.Errorf("fencelock: redlock.Migrate: %w", err)
	}
	defer d.end()
	plan := redismigrate.Plan{Prefix: d.prefix, Targets: map[*redismigrate.Kind]func(string) string{
		redismigrate.RedlockCounter: func(name string) string { return d.keys(d.prefix + name)[1] },
	}}
	var m Migration
	var errs []error
	for i, n := range d.nodes {
		report, failed := redismigrate.Run(ctx, nodes[i], plan)
		m.Counters += report.Counters
		m.Unchanged += report.Unchanged
		for _, warning := range report.Warnings {
			m.Warnings = append(m.Warnings, fmt.Sprintf("%v: %s", n, warning))
		}
		if failed != nil {
			errs = append(errs, n.named(failed))
		}
	}
	if len(errs) > 0 {
		return m, fmt.Errorf("fencelock: redlock.Migrate: %w", errors.Join(errs...))
	}
	return m, nil
}
