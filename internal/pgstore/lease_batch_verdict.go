package pgstore

import (
	"slices"
	"time"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// This file decides what a row means for one release of a batch. It sends nothing.

// outcome is what we know of the statement releaseLeases. A greater one leaves more doubt.
type outcome int

const (
	answered    outcome = iota // it has freed the keys that it has returned, and will free no other
	interrupted                // its connection broke, so a copy may have run, or may still run
	unanswered                 // the same, and we have waited for lease.CallTimeout
)

// release is one lease of a batch of releases.
type release struct {
	report  func(error) // gives its result to the engine
	attempt sqllease.Attempt
	grant   lease.Grant
	freed   bool         // the statement has returned its key
	row     sqllease.Row // as read after the statement
	wasOurs bool         // a read has found it stillOurs, so it has outlasted the work
}

// verdict is what a row means for a release. ReleaseAll acts on them in this order, so that a
// request that waits for a locked row delays no result that is already known.
type verdict int

const (
	released       verdict = iota // we have freed the lease, or it has ended after the work
	lost                          // the lease had ended before our release
	undecided                     // it is gone, but perhaps only since we sent the release
	notSeen                       // the server does not know the grant; a single release decides
	needsTombstone                // we have freed it, but a late copy of its Take must be refused
	stillOurs                     // the row was locked or the statement failed; release it again
	verdicts                      // how many there are
)

// byVerdict groups the releases of one batch.
func byVerdict(releases []release, sent outcome, now time.Time) (groups [verdicts][]release) {
	ran := mayHaveRun(releases)
	for _, r := range releases {
		v := judge(r, sent, ran, now)
		r.wasOurs = r.wasOurs || v == stillOurs
		groups[v] = append(groups[v], r)
	}
	return groups
}

// judge returns the verdict on r. ran is the result of mayHaveRun for its batch.
func judge(r release, sent outcome, ran bool, now time.Time) verdict {
	ours, seen := r.row.Owner == r.attempt.Attempt, r.row.HasSeen(r.grant.Last)
	endedAfterWork := !ours && seen && r.mayHaveEndedSinceRead(sent, now)
	freed := r.freed || r.row.Released || endedAfterWork
	switch {
	case freed && r.takeMayArrive():
		return needsTombstone
	case freed:
		return released
	case ours:
		return stillOurs
	case r.row.Cancelled: // by Break, which finds only a lease that is held
		return lost
	case !seen:
		return notSeen
	case sent == unanswered && r.hasSuccessor() && (ran || r.mayHaveExpired(now)):
		// While we waited, later holders may have pushed our release out of the row, or the lease
		// may have expired. In both cases, it was held until the work had ended.
		return undecided
	}
	return lost
}

// mayHaveRun reports whether the rows allow that an unanswered statement has committed. One row that
// remembers its release proves that. Otherwise the statement must have left no lease untouched.
func mayHaveRun(releases []release) bool {
	remembered := func(r release) bool { return r.row.Released }
	untouched := func(r release) bool {
		return r.row.Owner == r.attempt.Attempt || !r.row.Cancelled && !r.hasSuccessor()
	}
	return slices.ContainsFunc(releases, remembered) || !slices.ContainsFunc(releases, untouched)
}

// mayHaveEndedSinceRead reports whether a late copy of the statement, or the TTL, explains why a
// lease that was stillOurs is gone. Any other loss is real: the read may have come from a standby.
func (r release) mayHaveEndedSinceRead(sent outcome, now time.Time) bool {
	return r.wasOurs && (sent != answered || r.mayHaveExpired(now))
}

func (r release) takeMayArrive() bool { return sqllease.StateOf(r.grant).MayArrive }

func (r release) hasSuccessor() bool { return r.row.Counter > int64(r.grant.Last) }

func (r release) mayHaveExpired(now time.Time) bool { return now.Sub(r.grant.Since) >= r.grant.TTL }
