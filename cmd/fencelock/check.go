//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v3"

	"github.com/fencelock/fencelock"
)

// surveyTimeout is the time for check and list, which send many requests.
const surveyTimeout = time.Minute

// check prints whether the set-up is safe.
func check(ctx context.Context, c *cli.Command, out *output) error {
	if err := noArguments(c); err != nil {
		return err
	}
	b, err := openWithOptions(c, out)
	if err != nil {
		return err
	}
	defer b.close(context.Background(), closeWait) //nolint:errcheck // the locks of the trial expire
	ctx, cancel := context.WithTimeout(ctx, b.timeout(c))
	defer cancel()
	var findings []fencelock.Finding
	if b.spareHosts > 0 {
		for _, timeout := range b.skipDead(ctx) {
			findings = append(findings, deadHostFinding(timeout))
		}
	}
	checked, incomplete := b.Check(ctx)
	findings = append(findings, checked...)
	if trialIs(findings, fencelock.LevelOK) {
		out.withhold("") // the server has let us in
	}
	for _, f := range findings {
		if _, err := os.Stdout.WriteString(out.finding(f)); err != nil {
			return failure{exitFile, err}
		}
	}
	if incomplete != nil {
		return refusal(incomplete)
	}
	for _, id := range c.StringSlice("accept") {
		if !slices.ContainsFunc(findings, func(f fencelock.Finding) bool { return f.ID == id }) {
			out.warn(fmt.Errorf("--accept %q has no effect, because no finding has that id", id))
		}
	}
	summary, passed := verdict(findings, c.Bool("strict"), c.StringSlice("accept"))
	if !out.json {
		out.print("fencelock: " + summary)
	}
	if !passed {
		return exit(exitUnsafe)
	}
	return nil
}

// trialIs reports whether a finding of the trial has this level.
func trialIs(findings []fencelock.Finding, level fencelock.Level) bool {
	return slices.ContainsFunc(findings, func(f fencelock.Finding) bool { return f.ID == "trial" && f.Level == level })
}

// verdict says whether the findings pass, and sums them up in one line. accept has the ids whose
// warnings pass even a strict check.
func verdict(findings []fencelock.Finding, strict bool, accept []string) (summary string, passed bool) {
	levels := map[fencelock.Level]int64{}
	var failed []string
	accepted := 0
	for _, f := range findings {
		levels[f.Level]++
		switch warning := f.Level == fencelock.LevelWarning; {
		case warning && slices.Contains(accept, f.ID):
			accepted++
		case warning && strict, f.Level == fencelock.LevelFailure:
			if !slices.Contains(failed, f.ID) {
				failed = append(failed, f.ID)
			}
		}
	}
	result := "passed"
	switch noTrial := trialIs(findings, fencelock.LevelUnknown); {
	case len(failed) > 0:
		result = "failed because of " + strings.Join(failed, ", ")
		if noTrial {
			result += ", and no trial ran"
		}
	case noTrial:
		result = "passed, but no trial ran"
	case levels[fencelock.LevelUnknown] > 0:
		result = "passed, but could not verify everything"
	}
	warnings := count(levels[fencelock.LevelWarning], "warning")
	if accepted > 0 {
		warnings += fmt.Sprintf(" (%d accepted)", accepted)
	}
	return fmt.Sprintf("check %s: %s, %s, %d unknown, %d ok", result, count(levels[fencelock.LevelFailure], "failure"),
		warnings, levels[fencelock.LevelUnknown], levels[fencelock.LevelOK]), len(failed) == 0
}

// The table of findings has a level, an id, and a text that is wrapped.
const (
	findingRow   = "%-8s %-12s %s\n"
	findingWidth = 100 - len("warning  persistence  ")
	fixLabel     = "fix: "
)

// finding returns the lines for f, without secrets.
func (o *output) finding(f fencelock.Finding) string {
	message, fix := o.describe(f.Message), ""
	if f.Fix != "" {
		fix = o.hide(f.Fix)
	}
	if o.json {
		return fields{"id": f.ID, "level": f.Level, "message": message, "fix": fix}.String() + "\n"
	}
	var text strings.Builder
	level, id := string(f.Level), f.ID
	for _, line := range wrap(message, findingWidth) {
		fmt.Fprintf(&text, findingRow, level, id, line)
		level, id = "", ""
	}
	label := fixLabel
	for _, line := range wrap(fix, findingWidth-len(fixLabel)) {
		fmt.Fprintf(&text, findingRow, "", "", label+line)
		label = strings.Repeat(" ", len(fixLabel))
	}
	return text.String()
}

// unbreakable matches a word. Blanks between backquotes belong to it.
var unbreakable = regexp.MustCompile("(?:`[^`]*`|[^ ])+")

// wrap breaks a text into printable lines of at most width characters, at blanks where it can. A
// link or a command in backquotes stays in one line, however long, so that it can be pasted.
func wrap(text string, width int) (lines []string) {
	for _, word := range unbreakable.FindAllString(oneLine(strings.Join(strings.Fields(text), " ")), -1) {
		last := len(lines) - 1
		switch {
		case last >= 0 && utf8.RuneCountInString(lines[last]+" "+word) <= width:
			lines[last] += " " + word
		case strings.Contains(word, "`"), strings.HasPrefix(word, "https://"):
			lines = append(lines, word)
		default:
			for part := range slices.Chunk([]rune(word), width) {
				lines = append(lines, string(part))
			}
		}
	}
	return lines
}
