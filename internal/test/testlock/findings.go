package testlock

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// Findings is the result of a check.
type Findings []fencelock.Finding

// levels is in the order of seriousness.
var levels = []fencelock.Level{fencelock.LevelOK, fencelock.LevelUnknown, fencelock.LevelWarning, fencelock.LevelFailure}

// Check runs the check of l, which must return no error and only complete findings.
func Check(t testing.TB, l fencelock.Locker) Findings {
	t.Helper()
	checker, ok := l.(fencelock.Checker)
	require.True(t, ok, "%T has no method Check", l)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	findings, err := checker.Check(ctx)
	require.NoError(t, err)
	for _, f := range findings {
		complete := f.ID != "" && f.Message != "" && slices.Contains(levels, f.Level) && (f.Fix == "") == (f.Level == fencelock.LevelOK)
		require.True(t, complete, "a finding needs an id, a level, a message and, unless it is ok, a fix: %q", f)
	}
	return findings
}

// Require returns the first finding with this id and level. Its message or fix must have each text.
func (all Findings) Require(t testing.TB, id string, level fencelock.Level, texts ...string) fencelock.Finding {
	t.Helper()
	i := slices.IndexFunc(all, func(f fencelock.Finding) bool { return f.ID == id && f.Level == level })
	require.GreaterOrEqual(t, i, 0, "no finding is %s %s: %q", level, id, all)
	for _, text := range texts {
		require.Contains(t, all[i].String(), text)
	}
	return all[i]
}

// Levels returns the most serious level of each id.
func (all Findings) Levels() map[string]fencelock.Level {
	byID := make(map[string]fencelock.Level)
	for _, f := range all {
		if slices.Index(levels, f.Level) > slices.Index(levels, byID[f.ID]) {
			byID[f.ID] = f.Level
		}
	}
	return byID
}

// RequireOnly compares the findings that are not ok with want, such as "warning failover".
func (all Findings) RequireOnly(t testing.TB, want ...string) {
	t.Helper()
	var got []string
	for _, f := range all {
		if f.Level != fencelock.LevelOK {
			got = append(got, string(f.Level)+" "+f.ID)
		}
	}
	require.ElementsMatch(t, want, got, "%q", all)
}
