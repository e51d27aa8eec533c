//go:build unix

package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

// printReport prints the rows for people, in at most 100 columns, and ends with the verdict.
func printReport(w io.Writer, rows []row, compare bool) error {
	var text strings.Builder
	text.WriteString("\n" + table(rows, compare || slices.ContainsFunc(rows, row.measuresThroughput)))
	if compare {
		text.WriteString("\nThe published experiment:\n" + published)
	}
	text.WriteString("\n" + verdict(rows))
	_, err := io.WriteString(w, text.String())
	return err
}

// published are the figures of the experiment that this one repeats, with Redisson's kind of
// Redlock: 100 coupons, 40 users, 25 s, TTL 1 s, wait 2 s. No coupon remained in any run.
// README.md names the article that they come from.
const published = `    scenario  fence  sales  coupons  sold twice  refused  sold out  time-outs  p95 token
      normal   none    100      100           0        -        41        440   no token
  clock-step   none    103      100           3        -       199        344   no token
  clock-step  redis    100      100           0       45         -        348    0.81 ms
  clock-step     db    100      100           0       54         -        351    7.91 ms
`

func table(rows []row, detailed bool) string {
	var text strings.Builder
	t := tabwriter.NewWriter(&text, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprint(t, "scenario\tfence\tsales\tcoupons\tsold twice\trefused\t")
	if detailed {
		_, _ = fmt.Fprint(t, "sold out\ttime-outs\tlocks/s\tp95 token\t")
	}
	for _, r := range rows {
		_, _ = fmt.Fprintf(t, "\n%s\t%s\t%d\t%d\t%d\t%d\t", r.Scenario, r.Fence, r.OK, r.Rows, r.Phantom, r.Refused)
		if detailed {
			_, _ = fmt.Fprintf(t, "%d\t%d\t%.1f\t%s\t", r.SoldOut, r.Timeouts, r.LocksPerS, r.tokenTime())
		}
	}
	_, _ = fmt.Fprintln(t)
	_ = t.Flush() // a strings.Builder does not fail
	return text.String()
}

// verdict says how many coupons were sold twice without a fence, and how many with one. It is silent
// about the kind of run that did not take place.
func verdict(rows []row) string {
	var open, fenced struct{ runs, twice, refused int }
	for _, r := range rows {
		sum := &fenced
		if r.Fence == fenceNone {
			sum = &open
		}
		sum.runs++
		sum.twice += r.Phantom
		sum.refused += r.Refused
	}
	var text string
	if open.runs > 0 {
		text += fmt.Sprintf("Without a fence, %s sold twice.\n", count(open.twice, "coupon was", "coupons were"))
	}
	if fenced.runs > 0 {
		text += fmt.Sprintf("With a fence, %s sold twice. The fence refused %s.\n",
			count(fenced.twice, "coupon was", "coupons were"), count(fenced.refused, "stale write", "stale writes"))
	}
	return text
}

func count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

func (r row) measuresThroughput() bool {
	s, err := findScenario(r.Scenario)
	return err == nil && s.alone
}

func (r row) tokenTime() string {
	switch {
	case r.Fence == fenceNone:
		return "no token"
	case r.P95TokenUS == 0:
		return "with lock"
	default:
		return fmt.Sprintf("%.2f ms", float64(r.P95TokenUS)/1000)
	}
}
