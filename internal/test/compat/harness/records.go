package harness

import (
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
)

// Records tests file, kube or s3. Their fences keep the data and are not strict, and they have no
// token source.
type Records struct {
	Program
	Kind  string
	Locks bool // it has a Locker

	// Empty returns a new store. With inFuture, its replies have the header Date of InFuture.
	Empty func(t *testing.T, inFuture bool) RecordStore
}

// RecordStore is the data of one test.
type RecordStore struct {
	Addrs []string // for peer.Config
	Dump  func() string
	Load  func(text string) // into an empty store
}

// InFuture makes a reply say that the server's clock shows Future.
func InFuture(reply http.Header) { reply.Set("Date", Future.Format(http.TimeFormat)) }

// Run opens the fixtures, and runs the last release beside the present code.
func (s Records) Run(t *testing.T) {
	for _, format := range FormatsFrom(Format3) {
		t.Run(string(format), func(t *testing.T) { s.open(t, format) })
	}
	t.Run("Write", s.write)
	t.Run("SideBySide", s.sideBySide)
}

// record is what a fixture has for one name.
type record struct {
	Prefix, Name string
	Token        fencelock.Token // of the lock's last grant; it has written the value
	Kept         bool            // MinHold keeps the lock
}

// The fence has admitted the token for a second name with this ending, and written nothing there.
const admitted = " admitted"

func (s Records) write(t *testing.T) {
	SkipUnlessWriting(t)
	store := s.Empty(t, true)
	all := []record{{Name: "plain"}, {Prefix: "shop-", Name: "unhashed"}, {Name: "kept", Kept: s.Locks}}
	for _, name := range Names {
		all = append(all, record{Name: name})
	}
	for i := range all {
		rec := &all[i]
		p := s.StartPresent(t, peer.Config{Kind: s.Kind, Addrs: store.Addrs, Prefix: rec.Prefix})
		rec.Token = fencelock.Token(Future.UnixMicro())
		if s.Locks {
			acquire := peer.Request{Op: peer.Acquire, Name: rec.Name}
			if rec.Kept {
				acquire.MinHold = 365 * 24 * time.Hour
			}
			rec.Token = p.Expect(t, "", acquire)
			require.GreaterOrEqual(t, rec.Token, fencelock.Token(Future.UnixMicro()))
			p.Do(t, peer.Release, rec.Name, rec.Token)
		}
		p.Do(t, peer.Admit, rec.Name+admitted, rec.Token)
		p.put(t, "", []peer.Op{peer.Put, peer.Upload}[i%2], rec.Name, rec.Token, "value of "+rec.Name)
	}
	Fixture{store.Dump(), ToLines(t, all)}.Write(t, s.Kind)
}

func (s Records) open(t *testing.T, format Format) {
	fixture, store := ReadFixture(t, format, s.Kind), s.Empty(t, false)
	store.Load(fixture.Dump)
	all := FromLines[record](t, fixture.Tokens)
	require.NotEmpty(t, all)
	for _, rec := range all {
		p := s.StartPresent(t, peer.Config{Kind: s.Kind, Addrs: store.Addrs, Prefix: rec.Prefix})
		p.Refuses(t, peer.Admit, rec.Name+admitted, rec.Token-1)
		p.Refuses(t, peer.Put, rec.Name, rec.Token-1)
		p.reads(t, rec.Name, "value of "+rec.Name)
		if rec.Kept {
			p.Expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: rec.Name})
			p.Do(t, peer.Break, rec.Name, rec.Token)
		}
		token := rec.Token + 1
		if s.Locks {
			token = p.LockOnce(t, rec.Name)
			require.Greater(t, token, rec.Token, "the lock %q", rec.Name)
		}
		p.put(t, "", peer.Put, rec.Name, token, "new")
		p.reads(t, rec.Name, "new")
	}
}

func (s Records) sideBySide(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	c := peer.Config{Kind: s.Kind, Addrs: s.Empty(t, false).Addrs}
	old, present := StartOld(t, s.Build(t), c), s.StartPresent(t, c)
	cases := map[string]func(t *testing.T, name string, first, second Process){"Fence": shareFence}
	if s.Locks {
		cases["Break"], cases["MinHold"], cases["Count"] = Break, MinHold, count
	}
	for name, run := range cases {
		t.Run(name+",OldFirst", func(t *testing.T) { t.Parallel(); run(t, name+"/old", old, present) })
		t.Run(name+",PresentFirst", func(t *testing.T) { t.Parallel(); run(t, name+"/present", present, old) })
	}
}

func shareFence(t *testing.T, name string, first, second Process) {
	first.put(t, "", peer.Put, name, 5, "small")
	second.reads(t, name, "small")
	second.put(t, peer.Stale, peer.Upload, name, 4, "stale")
	second.Do(t, peer.Admit, name, 6)
	first.put(t, peer.Stale, peer.Put, name, 5, "stale")
	first.reads(t, name, "small")
	second.put(t, "", peer.Upload, name, 7, "large")
	first.Refuses(t, peer.Admit, name, 6)
	first.reads(t, name, "large")
}

// count lets two goroutines of each process add to a fenced counter under a lock.
func count(t *testing.T, name string, first, second Process) {
	const rounds = 5
	token := first.Do(t, peer.Acquire, name, 0)
	second.Expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: name})
	first.put(t, "", peer.Put, name, token, "0")
	first.Do(t, peer.Release, name, token)

	add := func(p Process) bool {
		lock := p.Call(peer.Request{Op: peer.Acquire, Name: name})
		if !assert.Empty(t, lock.Err, p.Name) {
			return false
		}
		n, err := strconv.Atoi(p.Call(peer.Request{Op: peer.Get, Name: name}).Value)
		assert.NoError(t, err, p.Name)
		assert.Empty(t, p.Call(peer.Request{Op: peer.Put, Name: name, Token: lock.Token, Value: strconv.Itoa(n + 1)}).Err, p.Name)
		return assert.Empty(t, p.Call(peer.Request{Op: peer.Release, Name: name, Token: lock.Token}).Err, p.Name)
	}
	var running sync.WaitGroup
	processes := slices.Repeat([]Process{first, second}, 2)
	for _, p := range processes {
		running.Go(func() {
			for range rounds {
				if !add(p) {
					return
				}
			}
		})
	}
	running.Wait()
	second.reads(t, name, strconv.Itoa(rounds*len(processes)))
}

// put makes a write that has to end with the error want, or without one for "".
func (p Process) put(t *testing.T, want string, op peer.Op, name string, token fencelock.Token, value string) {
	t.Helper()
	p.Expect(t, want, peer.Request{Op: op, Name: name, Token: token, Value: value})
}

func (p Process) reads(t *testing.T, name, want string) {
	t.Helper()
	require.Equal(t, peer.Reply{Value: want}, p.Call(peer.Request{Op: peer.Get, Name: name}), "%s: %s", p.Name, name)
}
