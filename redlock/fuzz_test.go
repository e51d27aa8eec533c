package redlock

import (
	"strings"
	"testing"

	"github.com/fencelock/fencelock/internal/redisnode"
)

// Whatever a node answers to a script, it is a valid vote, standing or view, or an error.
func FuzzAnswers(f *testing.F) {
	for _, kind := range []string{"accepted", "new", "held", "stale", "ahead", "ours", "taken", "deleted", ""} {
		f.Add(kind, "1764547200000000", "1764547200000009", "30000", "holder", uint8(5), false)
		f.Add(kind, "0", "-9223372036854775808", "9223372036854775807", "", uint8(5), false)
		f.Add(kind, "", "", "", "", uint8(1), true)
	}
	f.Fuzz(func(t *testing.T, a, b, c, d, e string, words uint8, number bool) {
		var value any = strings.Join([]string{a, b, c, d, e}[:words%6], " ")
		if number {
			value = int64(words)
		}
		res := redisnode.Result{Value: value}
		v, err := voteOf(res, block{1, 1})
		if (v.verdict == silent) != (err != nil) || v.left < 0 || v.counter < 0 || v.counter > maxToken {
			t.Errorf("vote of %q: %+v, %v", value, v, err)
		}
		var tokens lastTokens
		proposal := tokens.firstProposal("x", 0, 1<<50, 10)
		for range maxProposals {
			ballot := newBallot(3, proposal, 0)
			for node := range ballot.votes {
				ballot.votes[node] = v
			}
			if ballot.result(0) != outdated {
				break
			}
			next, ok := tokens.nextProposal("x", ballot, 0, 1<<50, 10)
			if ok && (next.first < 1 || next.last < next.first || next.last > maxToken) {
				t.Errorf("after three answers %q to %d, the next proposal is %d", value, proposal, next)
			}
			if proposal = next; !ok {
				break
			}
		}
		if s, err := standingOf(res); (s == "") != (err != nil) {
			t.Errorf("standing of %q: %v, %v", value, s, err)
		}
		if w, err := viewOf(res); err == nil {
			if s := merge([]view{w}, 1); s.For < 0 || s.Token < 0 {
				t.Errorf("status of %q: %+v", value, s)
			}
		}
	})
}
