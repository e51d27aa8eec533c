package compat

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/compat/peer"
)

var write = flag.Bool("write", false, "let the releases write their fixtures again")

// names has each shape of name that gets another shape of key on some backend.
var names = []string{"orders/7", "{user}:42", "größe} 5%"}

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

// fixture returns the paths of the dump and of the list of what was issued.
func fixture(r release, b backend) (dump, tokens string) {
	base := filepath.Join("testdata", r.format, b.name)
	return base + ".dump", base + ".tokens"
}

func TestStoredDataOpens(t *testing.T) {
	for _, b := range backends {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			emptyStore := b.serve(t)
			for _, r := range releases {
				t.Run(r.format, func(t *testing.T) { openFixture(t, r, b, emptyStore(t)) })
			}
		})
	}
}

func openFixture(t *testing.T, r release, b backend, s store) {
	dump, tokens := fixture(r, b)
	s.load(readFile(t, dump))
	all := fromLines[issued](t, readFile(t, tokens))
	eachConfig(t, b, s.addrs(), func(t *testing.T, c peer.Config) {
		p := startPresent(t, c)
		p.do(t, peer.Migrate, "", 0)
		if r.format == "format1" {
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

func checkName(t *testing.T, p process, last issued) {
	p.refuses(t, peer.Admit, last.Name+written, last.Lock-1)
	p.refuses(t, peer.WriteOnce, last.Name+written, last.Lock)
	p.refuses(t, peer.Admit, last.Name+admitted, last.Lock-1)
	p.do(t, peer.WriteOnce, last.Name+admitted, last.Lock)

	token := p.lockOnce(t, last.Name+written)
	require.Greater(t, token, last.Lock, "the lock %q", last.Name)
	p.do(t, peer.WriteOnce, last.Name+written, token)
	require.Greater(t, p.do(t, peer.Next, last.Name+source, 0), last.Source, "the token source of %q", last.Name)
}

func TestWriteFixtures(t *testing.T) {
	if !*write {
		t.Skip("only with -write")
	}
	for _, r := range releases {
		t.Run(r.format, func(t *testing.T) {
			program := r.build(t)
			for _, b := range backends {
				t.Run(b.name, func(t *testing.T) {
					t.Parallel()
					writeFixture(t, program, r, b)
				})
			}
		})
	}
}

func writeFixture(t *testing.T, program string, r release, b backend) {
	s := b.serve(t)(t)
	s.inFuture(func(addrs []string) {
		eachConfig(t, b, addrs, func(t *testing.T, c peer.Config) {
			p := startOld(t, program, c)
			p.do(t, peer.Migrate, "", 0)
			for _, name := range namesOf(c) {
				p.lockOnce(t, name+written)
				p.do(t, peer.Next, name+source, 0)
			}
		})
	})
	var all []issued
	eachConfig(t, b, s.addrs(), func(t *testing.T, c peer.Config) {
		p := startOld(t, program, c)
		for _, name := range namesOf(c) {
			last := issued{c.Kind, c.Prefix, name, p.lockOnce(t, name+written), p.do(t, peer.Next, name+source, 0)}
			p.do(t, peer.Admit, name+admitted, last.Lock)
			p.do(t, peer.WriteOnce, name+written, last.Lock)
			all = append(all, last)
		}
	})
	if t.Failed() {
		return
	}
	dump, tokens := fixture(r, b)
	require.NoError(t, os.MkdirAll(filepath.Dir(dump), 0o750))
	require.NoError(t, os.WriteFile(dump, []byte(s.dump()), 0o600))
	require.NoError(t, os.WriteFile(tokens, []byte(toLines(t, all)), 0o600))
}

// namesOf gives each kind of Locker names of its own, because some share their tables. One name is
// enough to show that a prefix counts, unless it changes the hash slots.
func namesOf(c peer.Config) (own []string) {
	for _, name := range names {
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

func readFile(t *testing.T, name string) string {
	data, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(data)
}
