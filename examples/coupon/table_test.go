//go:build unix

package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheReportFitsAHundredColumnsAndEndsWithTheVerdict(t *testing.T) {
	rows := []row{
		{Scenario: "clock-step", Fence: fenceNone, OK: 107, Rows: 100, Phantom: 7},
		{Scenario: "pause", Fence: fenceNone, OK: 76, Rows: 66, Phantom: 10},
		{Scenario: "pause", Fence: fenceQuorum, OK: 70, Rows: 70, Refused: 1},
		{Scenario: "load", Fence: fenceRow, OK: 999_999, Rows: 999_999, LocksPerS: 39_999.9, P95TokenUS: 123_456},
	}
	for _, compare := range []bool{false, true} {
		var out strings.Builder
		require.NoError(t, printReport(&out, rows, compare))
		for line := range strings.Lines(out.String()) {
			require.LessOrEqual(t, len(line), 100, line)
		}
		require.Equal(t, compare, strings.Contains(out.String(), published))
		require.True(t, strings.HasSuffix(out.String(), "\nWithout a fence, 17 coupons were sold twice.\n"+
			"With a fence, 0 coupons were sold twice. The fence refused 1 stale write.\n"), out.String())
	}
}

func TestTheVerdictTellsOnlyWhatHappened(t *testing.T) {
	require.Equal(t, "Without a fence, 1 coupon was sold twice.\n", verdict([]row{{Fence: fenceNone, Phantom: 1}}))
	require.Equal(t, "With a fence, 2 coupons were sold twice. The fence refused 0 stale writes.\n",
		verdict([]row{{Fence: fenceRedis, Phantom: 2}}))
}

func TestAFailedExperimentHasNoVerdict(t *testing.T) {
	right := row{Scenario: "pause", Fence: fenceNone, Total: 80, OK: 76, Rows: 66, Phantom: 10}
	withoutEffect := row{Scenario: "pause", Fence: fenceNone, Total: 80, OK: 66, Rows: 66}
	for name, c := range map[string]struct {
		row row
		err error
	}{
		"a later run has failed":  {right, errors.New("a shop has not started")},
		"the fault had no effect": {withoutEffect, nil},
	} {
		var out strings.Builder
		require.Error(t, conclude(&out, &settings{}, []row{c.row}, c.err), name)
		require.Contains(t, out.String(), "pause", name)
		require.NotContains(t, out.String(), "Without a fence", name)
	}
}
