package pgstore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// The rows that the attempt "ours", whose last token is 10, can find.
var (
	ownRow      = sqllease.Row{Exists: true, Counter: 10, Owner: "ours"}
	releasedRow = sqllease.Row{Exists: true, Counter: 10, Released: true}
	brokenRow   = sqllease.Row{Exists: true, Counter: 11, Cancelled: true}
	takenRow    = sqllease.Row{Exists: true, Counter: 11, Owner: "other"}
	clearedRow  = sqllease.Row{Exists: true, Counter: 10}
	olderRow    = sqllease.Row{Exists: true, Counter: 9}
)

func releaseWith(row sqllease.Row) release {
	return release{
		attempt: sqllease.Attempt{Request: lease.Request{Attempt: "ours"}},
		grant:   lease.Grant{Last: 10, Since: time.Now(), TTL: time.Minute},
		row:     row,
	}
}

func TestWhatARowMeansForARelease(t *testing.T) {
	for name, tt := range map[string]struct {
		row                   sqllease.Row
		sent                  outcome
		freed, mayArrive, ran bool
		wasOurs               bool
		age                   time.Duration
		want                  verdict
	}{
		"the reply was lost":          {row: releasedRow, sent: interrupted, want: released},
		"its Take may arrive":         {row: releasedRow, mayArrive: true, want: needsTombstone},
		"freed, and forgotten":        {row: takenRow, freed: true, mayArrive: true, want: needsTombstone},
		"the row was locked":          {row: ownRow, want: stillOurs},
		"expired, but not taken":      {row: ownRow, sent: unanswered, age: time.Hour, want: stillOurs},
		"broken":                      {row: brokenRow, want: lost},
		"taken":                       {row: takenRow, ran: true, age: time.Hour, want: lost},
		"taken after a failover":      {row: takenRow, sent: interrupted, ran: true, want: lost},
		"gone since the first read":   {row: takenRow, sent: unanswered, ran: true, wasOurs: true, want: released},
		"gone, and a Take may arrive": {row: takenRow, sent: interrupted, mayArrive: true, wasOurs: true, want: needsTombstone},
		"the first read was stale":    {row: takenRow, wasOurs: true, want: lost},
		"the second read is stale":    {row: olderRow, sent: interrupted, wasOurs: true, want: notSeen},
		"ours in both reads":          {row: ownRow, sent: interrupted, wasOurs: true, want: stillOurs},
		"no row":                      {want: notSeen},
		"the server is behind":        {row: olderRow, sent: unanswered, ran: true, want: notSeen},
		"silence, and broken":         {row: brokenRow, sent: unanswered, ran: true, want: lost},
		"silence, and no successor":   {row: clearedRow, sent: unanswered, ran: true, want: lost},
		"silence, and taken before":   {row: takenRow, sent: unanswered, want: lost},
		"silence, perhaps forgotten":  {row: takenRow, sent: unanswered, ran: true, want: undecided},
		"silence, perhaps expired":    {row: takenRow, sent: unanswered, age: time.Minute, want: undecided},
	} {
		r := releaseWith(tt.row)
		r.freed, r.wasOurs, r.grant.State = tt.freed, tt.wasOurs, sqllease.GrantState{MayArrive: tt.mayArrive}
		assert.Equal(t, tt.want, judge(r, tt.sent, tt.ran, r.grant.Since.Add(tt.age)), name)
	}
}

func TestWhichRowsAllowThatTheStatementHasRun(t *testing.T) {
	raisedRow := ownRow
	raisedRow.Counter++ // as a waiter does that gives up
	for name, tt := range map[string]struct {
		first, second sqllease.Row
		want          bool
	}{
		"one released, one locked": {releasedRow, ownRow, true},
		"all forgotten or broken":  {takenRow, brokenRow, true},
		"one is still ours":        {takenRow, ownRow, false},
		"ours, with a later token": {takenRow, raisedRow, false},
		"the server is behind":     {takenRow, olderRow, false},
	} {
		assert.Equal(t, tt.want, mayHaveRun([]release{releaseWith(tt.first), releaseWith(tt.second)}), name)
	}
}

func TestOnlyALateCopyOrTheTTLExcusesALossAfterTheRead(t *testing.T) {
	groups := byVerdict([]release{releaseWith(ownRow), releaseWith(takenRow)}, interrupted, time.Now())
	assert.False(t, groups[lost][0].mayHaveEndedSinceRead(interrupted, time.Now()), "lost before the read")
	r := groups[stillOurs][0]
	assert.False(t, r.mayHaveEndedSinceRead(answered, r.grant.Since))
	assert.True(t, r.mayHaveEndedSinceRead(answered, r.grant.Since.Add(time.Minute)))
	assert.True(t, r.mayHaveEndedSinceRead(interrupted, r.grant.Since))
	assert.True(t, r.mayHaveEndedSinceRead(unanswered, r.grant.Since))
}
