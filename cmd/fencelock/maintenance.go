//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// maintenanceTimeout is the time for migrate and prune, which read all keys or rows.
const maintenanceTimeout = 10 * time.Minute

// migration is what a backend has done to its data.
type migration struct {
	steps    []string // a phrase for each change
	warnings []string
}

// maintain calls f with the backend, and limits its time to --timeout.
func maintain(ctx context.Context, c *cli.Command, out *output, f func(context.Context, backend) error) error {
	if err := noArguments(c); err != nil {
		return err
	}
	b, err := open(c.String("on"), out)
	if err != nil {
		return err
	}
	defer b.close(context.Background(), closeWait) //nolint:errcheck // it holds no lock
	ctx, cancel := context.WithTimeout(ctx, b.timeout(c))
	defer cancel()
	return f(ctx, b)
}

// migrate brings the stored data up to date. It prints what it has done, also if it then fails.
func migrate(ctx context.Context, c *cli.Command, out *output) error {
	return maintain(ctx, c, out, func(ctx context.Context, b backend) (err error) {
		var m migration
		if b.migrate != nil {
			m, err = b.migrate(ctx, c.String("prefix"))
		}
		for _, warning := range m.warnings {
			out.warn(errors.New(warning))
		}
		switch {
		case out.json:
			fmt.Println(fields{"steps": append([]string{}, m.steps...), "up_to_date": err == nil})
		case len(m.steps) == 0 && err == nil:
			fmt.Println("nothing to migrate")
		default:
			for _, step := range m.steps {
				fmt.Println("done: " + step)
			}
		}
		if err != nil {
			return refusal(err)
		}
		return nil
	})
}

// migrateTables returns the migration of a SQL backend, whose tables serve all prefixes.
func migrateTables[DB any](run func(context.Context, DB, ...fencelock.Option) error, db DB) func(context.Context, string) (migration, error) {
	return func(ctx context.Context, _ string) (m migration, err error) {
		err = run(ctx, db, sqlkit.Report(func(step string) { m.steps = append(m.steps, step) }))
		return m, err
	}
}

// carried notes the number of records of one kind that a migration has carried over.
func (m *migration) carried(n int, kind string) {
	if n > 0 {
		m.steps = append(m.steps, "carried over "+count(int64(n), kind))
	}
}

func count(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// prune deletes the rows of unused locks.
func prune(ctx context.Context, c *cli.Command, out *output) error {
	return maintain(ctx, c, out, func(ctx context.Context, b backend) error {
		if b.prune == nil {
			return errors.New("prune is for PostgreSQL and MySQL; " + cmp.Or(b.unpruned, "these servers remove unused locks by themselves"))
		}
		n, err := b.prune(ctx)
		if err != nil {
			return refusal(err)
		}
		if out.json {
			fmt.Println(fields{"pruned": n})
		} else {
			fmt.Println("deleted the rows of " + count(n, "unused lock"))
		}
		return nil
	})
}
