// Package redismigrate carries fences and token counters from the keys of format 1 to the present
// ones, for the backends redis and redlock. It is the only code that knows format 1.
//
// Each record takes two steps: read the old key, then raise the new one. One script cannot do both,
// because in a cluster the keys may be in different hash slots. That is enough, since the processes
// of format 1 have been stopped, and raising is atomic and idempotent. The old keys stay: if an old
// process was overlooked, its fence must not forget.
package redismigrate

import (
	"context"
	_ "embed"
	"fmt"
	"strconv"
	"strings"

	"github.com/fencelock/fencelock/internal/redisnode"
)

var (
	//go:embed read.lua
	readLua string
	//go:embed raise.lua
	raiseLua string

	readScript  = redisnode.NewScript(readLua)
	raiseScript = redisnode.NewScript(raiseLua)
)

// Kind is a kind of record. In format 1, the key of a record is a hash tag, a suffix for its kind
// and, if the tag does not say it all, its subject: the name for a fence, and otherwise the key of
// the lock.
type Kind struct {
	suffix   string
	isFence  bool     // it never expires, and the prefix follows the suffix
	from, to []string // the fields with tokens, in format 1 and today; "" is the value of a string
}

// The kinds of records.
var (
	Fence          = &Kind{":fencelock-fence:", true, fenceFields, fenceFields}
	LockCounter    = &Kind{":fencelock:", false, []string{"c"}, []string{"counter"}}
	SourceCounter  = &Kind{":fencelock-token:", false, []string{""}, []string{""}}
	RedlockCounter = &Kind{":redlock", false, []string{"counter"}, []string{"counter"}}

	fenceFields = []string{"claimed", "written"}
)

// Plan says what to migrate.
type Plan struct {
	Prefix string

	// Targets has a function for each kind to migrate, which returns the present key for a name.
	Targets map[*Kind]func(name string) string
}

// Report says what Run has done.
type Report struct {
	Fences, Counters int // that were raised
	Unchanged        int // records whose present key was not behind
	Warnings         []string
}

// record is a key of format 1.
type record struct {
	kind      *Kind
	key, name string
}

// Run migrates all records at one endpoint. After an error, the report says what was done before.
func Run(ctx context.Context, client redisnode.Client, plan Plan) (Report, error) {
	node, err := redisnode.New(client)
	if err != nil {
		return Report{}, err
	}
	m := &migration{Plan: plan, node: node}
	err = scan(ctx, client, func(keys []string) error { return m.carry(ctx, m.recordsAmong(keys)) })
	m.foreign.warn(&m.report, "belong to another prefix than "+strconv.Quote(plan.Prefix)+
		"; migrate with each prefix that you use")
	m.unreadable.warn(&m.report, "contain something other than tokens, and were left alone")
	m.moved.warn(&m.report, "are fences that have moved to the hash slot of the prefix, "+
		"so their data has to be in that slot, too")
	return m.report, err
}

type migration struct {
	Plan
	node   *redisnode.Node
	report Report

	foreign, unreadable, moved oddKeys
}

// oddKeys counts keys that deserve the same warning.
type oddKeys struct {
	count   int
	example string
}

func (o *oddKeys) add(key string) { o.count, o.example = o.count+1, key }

func (o *oddKeys) warn(r *Report, what string) {
	if o.count > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("keys of format 1 (%d, such as %q) %s", o.count, o.example, what))
	}
}

func (m *migration) recordsAmong(keys []string) (records []record) {
	for _, key := range keys {
		tag, tail, _ := strings.Cut(strings.TrimPrefix(key, "{"), "}")
		for kind := range m.Targets {
			rest, isOfKind := strings.CutPrefix(tail, kind.suffix)
			if !isOfKind {
				continue
			}
			if name, ok := kind.name(m.Prefix, tag, rest); ok {
				records = append(records, record{kind, key, name})
			} else {
				m.foreign.add(key)
			}
		}
	}
	return records
}

// name returns the name that a key is about, given its hash tag and what follows its suffix. It
// reports false if format 1 wrote no such key with this prefix.
func (k *Kind) name(prefix, tag, rest string) (name string, ok bool) {
	if k.isFence {
		if rest, ok = strings.CutPrefix(rest, prefix); !ok {
			return "", false
		}
	}
	subject := tag
	if rest != "" { // only a subject with a closing brace cannot be the tag itself
		if subject = rest; !strings.Contains(rest, "}") || redisnode.Slot(rest) != redisnode.Slot(tag) {
			return "", false
		}
	}
	if k.isFence {
		return subject, true
	}
	return strings.CutPrefix(subject, prefix)
}

// carry reads records and raises their present keys, in two pipelines.
func (m *migration) carry(ctx context.Context, records []record) error {
	var reads, raises []redisnode.Call
	for _, r := range records {
		reads = append(reads, readScript.Call([]string{r.key}, r.kind.from...))
	}
	var raised []record
	for i, res := range m.node.RunAll(ctx, reads) {
		r := records[i]
		tokens, err := res.Words(1)
		switch {
		case err != nil:
			return fmt.Errorf("read %q: %w", r.key, err)
		case tokens[0] == "unreadable":
			m.unreadable.add(r.key)
		case len(tokens) != len(r.kind.to):
			return fmt.Errorf("read %q: %w", r.key, res.Unexpected())
		default:
			raised, raises = append(raised, r), append(raises, m.raiseCall(r, tokens))
		}
	}
	var failed error
	for i, res := range m.node.RunAll(ctx, raises) {
		switch r := raised[i]; {
		case res.Err != nil:
			failed = fmt.Errorf("carry over %q: %w", r.key, res.Err)
		case res.Value == "unchanged":
			m.report.Unchanged++
		case res.Value != "raised":
			failed = fmt.Errorf("carry over %q: %w", r.key, res.Unexpected())
		case r.kind.isFence:
			m.report.Fences++
		default:
			m.report.Counters++
		}
	}
	return failed
}

func (m *migration) raiseCall(r record, tokens []string) redisnode.Call {
	target := m.Targets[r.kind](r.name)
	args := []string{"counter"}
	if r.kind.isFence {
		args[0] = "fence"
		if m.node.Cluster() && redisnode.Slot(target) != redisnode.Slot(r.key) {
			m.moved.add(r.key)
		}
	}
	for i, field := range r.kind.to {
		args = append(args, field, tokens[i])
	}
	return raiseScript.Call([]string{target}, args...)
}
