package main

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSecondsToRecover(t *testing.T) {
	for name, c := range map[string]struct {
		succeeded []int // of 10
		want      int
	}{
		"at once":           {[]int{10, 10, 10, 10, 10}, 0},
		"gradually":         {[]int{0, 8, 9, 10, 9, 10, 10}, 2},
		"after a relapse":   {[]int{10, 10, 3, 10, 10, 10, 10, 10}, 3},
		"never":             {[]int{1, 1, 1, 1, 1, 1}, notRecovered},
		"too late to trust": {[]int{0, 0, 10, 10, 10, 10}, notRecovered},
	} {
		if got := secondsToRecover(c.succeeded, 10); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestJobsKeepArrivingAndOnlyTimelySuccessesCount(t *testing.T) {
	rates := overload{Before: 1, During: 1, After: 1, Factor: 10}.rates(5)
	for name, c := range map[string]struct {
		takes time.Duration
		err   error
		want  []int
	}{
		"slow":   {jobDeadline - 1, nil, []int{5, 50, 5}},
		"late":   {jobDeadline + 1, nil, []int{0, 0, 0}},
		"failed": {0, errors.New("failed"), []int{0, 0, 0}},
	} {
		synctest.Test(t, func(t *testing.T) {
			got := offer(rates, func(context.Context) error { time.Sleep(c.takes); return c.err })
			if !slices.Equal(got.Succeeded, c.want) {
				t.Errorf("%s: got %v, want %v", name, got.Succeeded, c.want)
			}
			time.Sleep(c.takes) // the last job must end within the bubble
		})
	}
}

func TestARecoveryHasARowForEachChosenService(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a server")
	}
	t.Parallel()
	m := newMachine()
	t.Cleanup(func() { _ = m.Stop() })
	w := recoveries("short", "calm", overload{Before: 2, After: 1})
	rows, err := w.runRecovery(t.Context(), m, "fencelock/redis,redislock")
	if err != nil || len(rows) != 2 {
		t.Fatalf("got %+v and %v", rows, err)
	}
	for who, hasLeader := range map[string]bool{"fencelock/redis": true, "redislock": false} {
		i := slices.IndexFunc(rows, func(r recoveryRow) bool { return r.Who == who })
		if i < 0 || (rows[i].Leader != "") != hasLeader || len(rows[i].Succeeded) != 3 {
			t.Errorf("the row of %s is missing or wrong: %+v", who, rows)
		}
	}
}
