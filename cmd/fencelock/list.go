//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/fencelock/fencelock"
)

// list prints the locks that are held.
func list(ctx context.Context, c *cli.Command, out *output, ops operands) error {
	if len(ops.all()) > 1 {
		return errors.New("fencelock list takes one beginning of a name, without wildcards, as in: fencelock list orders/")
	}
	b, err := openWithOptions(c, out)
	if err != nil {
		return err
	}
	defer b.close(context.Background(), closeWait) //nolint:errcheck // it holds no lock
	ctx, cancel := context.WithTimeout(ctx, b.timeout(c))
	defer cancel()
	show := printTable
	if out.json {
		show = printObjects
	}
	beginning, empty := cmp.Or(ops.all()...), true
	err = show(os.Stdout, func(yield func(fencelock.Entry, error) bool) {
		for e, listErr := range b.List(ctx, beginning) {
			if empty = false; !yield(e, listErr) {
				return
			}
		}
	})
	switch {
	case err == nil:
		if empty {
			explainEmptyList(c, out, beginning)
		}
		return nil
	case errors.Is(err, errors.ErrUnsupported):
		return failure{exitUsage, err}
	case errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("%w; the list is incomplete, so try a longer --timeout", err)
	}
	return refusal(err)
}

// explainEmptyList gives a hint if an argument was probably meant as something else.
func explainEmptyList(c *cli.Command, out *output, beginning string) {
	switch i, prefix := strings.IndexAny(beginning, "*?%["), c.String("prefix"); {
	case out.dash != nil:
		out.warn(out.dash)
	case i >= 0 && out.hide(beginning) == beginning: // a part of a secret would not be masked
		out.warn(fmt.Errorf("no held lock begins with %q; no character is a wildcard, so try %q", beginning, beginning[:i]))
	case out.json && beginning == "true":
		out.warn(errors.New(`no held lock begins with "true"; --json takes no value`))
	case beginning == "" && prefix != "" && prefix != defPrefix:
		out.warn(fmt.Errorf("no lock is held under the prefix %q; --prefix is the namespace, "+
			"so if you meant to filter by name, write: fencelock list %q", prefix, strings.TrimRight(prefix, "*%")))
	}
}

func printObjects(w io.Writer, entries iter.Seq2[fencelock.Entry, error]) error {
	for e, err := range entries {
		if err != nil {
			return err
		}
		f := statusFields(e.Name, e.Status)
		if e.Shortened {
			f["shortened"] = true
		}
		if _, err = fmt.Fprintln(w, f); err != nil {
			return err
		}
	}
	return nil
}

// tableRows is how many rows are sorted and aligned together, so that a long list needs little memory.
const tableRows = 10_000

// printTable also prints the entries that came before an error.
func printTable(w io.Writer, entries iter.Seq2[fencelock.Entry, error]) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	header := "NAME\tHOLDER\tSINCE\tEXPIRES IN\tWAITERS\n"
	var rows []fencelock.Entry
	flush := func() error {
		slices.SortFunc(rows, func(a, b fencelock.Entry) int { return strings.Compare(a.Name, b.Name) })
		_, _ = fmt.Fprint(table, header) // Flush reports a failed write
		for _, e := range rows {
			_, _ = fmt.Fprintln(table, strings.Join(cells(e), "\t"))
		}
		header, rows = "", rows[:0]
		return table.Flush()
	}
	for e, err := range entries {
		if err != nil {
			if len(rows) > 0 {
				_ = flush()
			}
			return err
		}
		if rows = append(rows, e); len(rows) == tableRows {
			if err = flush(); err != nil {
				return err
			}
		}
	}
	return flush()
}

// cells returns the row of an entry. A dash stands for what the server does not know.
func cells(e fencelock.Entry) []string {
	name, holder, since, expires, waiters := asText(e.Name), cmp.Or(asText(e.Holder), "-"), "-", "-", "-"
	if e.Shortened {
		name += " (shortened)"
	}
	if e.Shared > 0 {
		holder += fmt.Sprintf(" (shared by %d)", e.Shared)
	}
	if !e.Since.IsZero() {
		since = e.Since.Format(time.RFC3339)
	}
	if e.For > 0 {
		expires = e.For.Round(100 * time.Millisecond).String()
	}
	if e.Waiters >= 0 {
		waiters = strconv.Itoa(e.Waiters)
	}
	return []string{name, holder, since, expires, waiters}
}
