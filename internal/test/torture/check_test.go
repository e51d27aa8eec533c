package torture

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/fencelock/fencelock"
)

// history is what was seen by everybody.
type history struct {
	ops    []*operation
	faults []fault
	killed map[int]time.Duration   // workers, and when
	done   func(value string) bool // whether a write took place
	final  map[string]cell         // of the register
}

// hold is a lock as its holder believed it to be.
type hold struct {
	*operation               // the acquire
	passed     bool          // within the process, not granted by the server
	start      time.Duration // when it returned
	end        time.Duration // when it was given back or known to be lost
}

// holds returns the holds of a name by their beginning.
func (h *history) holds(name string) (holds []*hold) {
	type id struct{ worker, hold int }
	byID := make(map[id]*hold)
	for _, o := range h.ops {
		if o.Kind == acquire && o.Name == name && o.Result == ok {
			end := time.Duration(1<<63 - 1)
			if at, dead := h.killed[o.Worker]; dead {
				end = at
			}
			x := &hold{operation: o, start: o.At, end: end}
			byID[id{o.Worker, o.ID}] = x
			holds = append(holds, x)
		}
	}
	passed := make(map[fencelock.Token]bool)
	for _, o := range h.ops {
		if x := byID[id{o.Worker, o.Hold}]; x != nil && (o.Kind == release || o.Kind == lost) {
			x.end = min(x.end, o.call)
		}
		if o.Kind == pass && o.Name == name {
			passed[o.Token] = true
		}
	}
	for _, x := range holds {
		x.passed = passed[x.Token]
	}
	slices.SortFunc(holds, func(a, b *hold) int { return cmp.Compare(a.start, b.start) })
	return holds
}

// problem is a check that failed.
type problem struct{ check, what string }

func (p problem) String() string { return p.check + ": " + p.what }

// tokens rise: of two grants, one of which began after the other was there, the
// later has the greater token. What is passed on within a process has one out of the
// block of its grant, where nobody else has any. And no token is given twice, but to those
// who share a lock.
func (h *history) tokens(name string) (ps []problem) {
	holds := h.holds(name) // by their return
	seen := make(map[fencelock.Token]*hold)
	calls := slices.Clone(holds)
	slices.SortFunc(calls, func(a, b *hold) int { return cmp.Compare(a.call, b.call) })
	var top *hold
	i := 0
	for _, b := range calls {
		for ; i < len(holds) && holds[i].At < b.call; i++ {
			if top == nil || holds[i].Token > top.Token {
				top = holds[i]
			}
		}
		if top != nil && !b.passed && (b.Token < top.Token && !h.forgotten(top, b) || b.Token == top.Token && !bothShared(top, b)) {
			ps = append(ps, problem{"tokens rise", fmt.Sprintf("%s: %s came after %s", name, b, top)})
		}
		if a := seen[b.Token]; a != nil && !bothShared(a, b) {
			ps = append(ps, problem{"tokens are unique", fmt.Sprintf("%s: %s and %s", name, a, b)})
		}
		seen[b.Token] = b
	}
	slices.SortFunc(holds, func(a, b *hold) int { return cmp.Compare(a.Token, b.Token) })
	for i, b := range holds {
		if b.passed && (i == 0 || holds[i-1].Worker != b.Worker) {
			ps = append(ps, problem{"blocks of tokens are disjoint", fmt.Sprintf("%s: %s was passed on, but follows %v", name, b, holds[:i][max(0, i-1):])})
		}
	}
	return ps
}

func bothShared(a, b *hold) bool { return a.Shared && b.Shared }

// forgotten reports whether the server may have lost the end of a shared lock together with the grant of a. Then b could
// join that lock again. Redis promises no more.
func (h *history) forgotten(a, b *hold) bool {
	for _, f := range h.faults {
		if b.Shared && f.Kind == "failover" && a.call < f.To && f.From < b.start {
			return true
		}
	}
	return false
}

func (x *hold) String() string {
	return fmt.Sprintf("token %d of worker %d (acquire %d, shared: %t, from %v to %v)", x.Token, x.Worker, x.ID, x.Shared, x.start, x.end)
}

// margin is what clocks and schedulers need to agree.
const margin = 10 * time.Millisecond

// exclusion: nobody believes to hold what somebody else believes to hold, unless they
// share it, and but for what excuses that.
func (h *history) exclusion(name string, ttl time.Duration) (ps []problem) {
	last := make(map[bool]*hold) // by whether it is shared: the one that ends last
	for _, x := range h.holds(name) {
		for shared, earlier := range last {
			if !(shared && x.Shared) && x.start+margin < earlier.end && !h.excused(name, earlier, x, ttl) {
				ps = append(ps, problem{"one holder", fmt.Sprintf("%s: %s and %s, for %v", name, earlier, x, min(earlier.end, x.end)-x.start)})
			}
		}
		if l := last[x.Shared]; l == nil || x.end > l.end {
			last[x.Shared] = x
		}
	}
	return ps
}

// excused reports whether something has happened that no lock can stand: since
// the last renewal of the earlier hold, or what the later one knew when it asked.
func (h *history) excused(name string, earlier, later *hold, ttl time.Duration) bool {
	from, to := min(earlier.call, later.start-2*ttl), min(earlier.end, later.end)+margin
	for _, f := range h.faults {
		mine := (f.Worker == nobody || f.Worker == earlier.Worker) && (f.Name == "" || f.Name == name)
		if f.Excuses && mine && f.From < to && from < f.To {
			return true
		}
		for _, at := range f.Closes { // the holder is promised to know within a second
			if mine && at < later.start && to < at+time.Second {
				return true
			}
		}
	}
	for _, o := range h.ops {
		if o.Kind == stall && o.Worker == earlier.Worker && o.call < to && later.start-2*ttl < o.At {
			return true
		}
	}
	return false
}

// The register as it should be.
type registerInput struct {
	token fencelock.Token
	value string // empty: a read
}

type registerOutput struct {
	admitted bool
	value    string // of a read
}

var fenced = porcupine.Model{
	Init: func() any { return cell{} },
	Step: func(state, input, output any) (bool, any) {
		s, in, out := state.(cell), input.(registerInput), output.(registerOutput)
		switch {
		case in.value == "":
			return out.value == s.Value, s
		case out.admitted:
			return in.token >= s.Token, cell{in.token, in.value}
		}
		return in.token < s.Token, s
	},
	DescribeOperation: func(input, output any) string {
		in, out := input.(registerInput), output.(registerOutput)
		if in.value == "" {
			return "read " + out.value
		}
		return fmt.Sprintf("write %s by %d: %v", in.value, in.token, out.admitted)
	},
}

// register is linearizable, and its last state is that of the greatest token.
func (h *history) register(name string, draw func(porcupine.LinearizationInfo) string) (ps []problem) {
	var ops []porcupine.Operation
	var end time.Duration
	for _, o := range h.ops {
		if o.Kind != write || o.Name != name {
			continue
		}
		p := porcupine.Operation{
			ClientId: o.Worker, Input: registerInput{o.Token, o.Value}, Output: registerOutput{admitted: o.Result == ok},
			Call: int64(o.call), Return: int64(o.At),
		}
		if o.open || o.Result == failed {
			if !h.done(o.Value) {
				continue
			}
			p.Output, p.Return = registerOutput{admitted: true}, 1<<63-1
		}
		end = max(end, o.At)
		ops = append(ops, p)
	}
	ops = append(ops, porcupine.Operation{
		ClientId: 1000, Input: registerInput{}, Output: registerOutput{value: h.final[name].Value},
		Call: int64(end) + 1, Return: int64(end) + 2,
	})
	result, info := porcupine.CheckOperationsVerbose(fenced, ops, time.Minute)
	if result != porcupine.Ok {
		ps = append(ps, problem{"the register is linearizable", fmt.Sprintf("%s: %v of %d operations; %s", name, result, len(ops), draw(info))})
	}
	return ps
}

// count returns how many operations are of a kind and ended so.
func (h *history) count(k kind, r result) (n int) {
	for _, o := range h.ops {
		if o.Kind == k && !o.open && (r == "" || o.Result == r) {
			n++
		}
	}
	return n
}

// sharedGrants returns how many shared locks there were.
func (h *history) sharedGrants() (n int) {
	for _, o := range h.ops {
		if o.Kind == acquire && o.Shared && o.Result == ok {
			n++
		}
	}
	return n
}

// leastTurns is how often each kind of fault must have happened in a full run.
func leastTurns(full float64) int { return 5 * int(full) }

// vacuous says why a run shows nothing. full is the part of a full run that it was: a
// short one may have had no luck.
func (h *history) vacuous(full float64, kinds []evil) []problem {
	var shortfalls []string
	few := func(what string, n, least int) {
		if n < least {
			shortfalls = append(shortfalls, fmt.Sprintf("%d %s, minimum %d", n, what, least))
		}
	}
	few("grants", h.count(acquire, ok), int(1000*full)/(2-min(1, int(full))))
	if slices.ContainsFunc(h.ops, func(o *operation) bool { return o.Shared }) {
		few("shared grants", h.sharedGrants(), int(300*full))
	}
	if slices.ContainsFunc(h.ops, func(o *operation) bool { return o.Kind == increment }) {
		few("commits under a TxLock", h.count(increment, ok), int(1000*full))
	}
	if withTxLock, withLease, tried := h.mixedCommits(); tried {
		few("commits of WithTxLock beside leases", withTxLock, int(100*full))
		few("commits of leases beside WithTxLock", withLease, int(100*full))
	}
	few("losses told", h.count(lost, ""), int(full))
	few("writes fenced off", h.count(write, refused), int(full))
	for _, e := range kinds {
		n := 0
		for _, f := range h.faults {
			if f.Kind == e.kind {
				n++
			}
		}
		few(e.kind, n, leastTurns(full))
	}
	if len(shortfalls) == 0 {
		return nil
	}
	return []problem{{"the run is inconclusive", fmt.Sprintf(
		"too little happened to test the locks (%s). This does not mean that data was lost. "+
			"Run it again on an idle machine; if it is inconclusive there, too, report it as a bug",
		strings.Join(shortfalls, "; "))}}
}
