package compat

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
)

// The fixtures use three records for each name, which have these endings.
const (
	written  = ""          // a lock, whose last token has made a strict write
	admitted = " admitted" // a fence that has only admitted that token
	source   = " source"   // a counter of the token source
)

// issued says which tokens a release has issued last for a name.
type issued struct {
	Kind, Prefix, Name string
	Lock, Source       fencelock.Token
}

func TestStoredDataOpens(t *testing.T) {
	for _, b := range backends {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			emptyStore := b.serve(t)
			for _, format := range harness.FormatsFrom(harness.Format1) {
				t.Run(string(format), func(t *testing.T) { openFixture(t, format, b, emptyStore(t)) })
			}
		})
	}
}

func openFixture(t *testing.T, format harness.Format, b backend, s store) {
	fixture := harness.ReadFixture(t, format, b.name)
	s.load(fixture.Dump)
	all := harness.FromLines[issued](t, fixture.Tokens)
	eachConfig(t, b, s.addrs(), func(t *testing.T, c peer.Config) {
		p := startPresent(t, c)
		p.Do(t, peer.Migrate, "", 0)
		if format == harness.Format1 {
			migrateRedis(t, c)
		}
		checked := 0
		for _, last := range all {
			if last.Kind == c.Kind && last.Prefix == c.Prefix {
				checkName(t, p, last)
				checked++
			}
		}
		require.NotZero(t, checked, "the fixture has nothing for this Locker")
	})
}

func checkName(t *testing.T, p harness.Process, last issued) {
	p.Refuses(t, peer.Admit, last.Name+written, last.Lock-1)
	p.Refuses(t, peer.WriteOnce, last.Name+written, last.Lock)
	p.Refuses(t, peer.Admit, last.Name+admitted, last.Lock-1)
	p.Do(t, peer.WriteOnce, last.Name+admitted, last.Lock)

	token := p.LockOnce(t, last.Name+written)
	require.Greater(t, token, last.Lock, "the lock %q", last.Name)
	p.Do(t, peer.WriteOnce, last.Name+written, token)
	require.Greater(t, p.Do(t, peer.Next, last.Name+source, 0), last.Source, "the token source of %q", last.Name)
}

func TestWriteFixtures(t *testing.T) {
	harness.SkipUnlessWriting(t)
	for _, b := range backends {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			writeFixture(t, b)
		})
	}
}

func writeFixture(t *testing.T, b backend) {
	s := b.serve(t)(t)
	s.inFuture(func(addrs []string) {
		eachConfig(t, b, addrs, func(t *testing.T, c peer.Config) {
			p := startPresent(t, c)
			p.Do(t, peer.Migrate, "", 0)
			for _, name := range namesOf(c) {
				p.LockOnce(t, name+written)
				p.Do(t, peer.Next, name+source, 0)
			}
		})
	})
	var all []issued
	eachConfig(t, b, s.addrs(), func(t *testing.T, c peer.Config) {
		p := startPresent(t, c)
		for _, name := range namesOf(c) {
			last := issued{c.Kind, c.Prefix, name, p.LockOnce(t, name+written), p.Do(t, peer.Next, name+source, 0)}
			p.Do(t, peer.Admit, name+admitted, last.Lock)
			p.Do(t, peer.WriteOnce, name+written, last.Lock)
			all = append(all, last)
		}
	})
	if t.Failed() {
		return
	}
	harness.Fixture{Dump: s.dump(), Tokens: harness.ToLines(t, all)}.Write(t, b.name)
}

// namesOf gives each kind of Locker names of its own, because some share their tables. One name is
// enough to show that a prefix counts, unless it changes the hash slots.
func namesOf(c peer.Config) (own []string) {
	for _, name := range harness.Names {
		own = append(own, c.Kind+"/"+name)
	}
	if c.Prefix == "shop/" {
		return own[:1]
	}
	return own
}

// eachConfig runs a subtest for each kind of Locker and each prefix of a backend.
func eachConfig(t *testing.T, b backend, addrs []string, f func(*testing.T, peer.Config)) {
	for _, kind := range b.kinds {
		for _, prefix := range b.prefixes {
			t.Run(kind+","+prefix, func(t *testing.T) { f(t, peer.Config{Kind: kind, Addrs: addrs, Prefix: prefix}) })
		}
	}
}
