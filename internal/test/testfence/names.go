package testfence

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// WriteAll makes one write under several names, with a call such as WithFences or DoAll.
type WriteAll func(ctx context.Context, names []string, tokens []fencelock.Token) error

// Store is a fence that has seen no name yet, and the data behind it.
type Store struct {
	// Read admits a token with the call for one name, as a holder does that only reads.
	Read func(ctx context.Context, name string, t fencelock.Token) error

	// Write and WriteStrict change the data, without and with Strict.
	Write, WriteStrict WriteAll

	// Writes returns how many writes the data has received.
	Writes func() int

	// Sent returns a number that rises whenever the fence sends something to the server.
	Sent func() int
}

// RunSeveralNames runs the tests that every fenced write under several names must pass.
func RunSeveralNames(t *testing.T, open func(t *testing.T) Store) {
	for name, run := range map[string]func(namesTest){
		"RefusesBadInputBeforeItSends":                 namesTest.refusesBadInput,
		"RefusesALateWriteAfterASuccessorReadsOneName": namesTest.refusesALateWrite,
		"RefusesALateWriteAfterASuccessorsWrite":       namesTest.shutsOutEachName,
		"AdmitsNoTokenIfOneIsStale":                    namesTest.admitsAllOrNone,
		"ReportsTheFirstStaleNameInByteOrder":          namesTest.reportsTheFirstName,
		"StrictUsesUpEveryToken":                       namesTest.strictUsesUpEveryToken,
		"NeitherChangesNorKeepsTheSlices":              namesTest.leavesTheSlicesAlone,
		"ConcurrentCallsInAnyOrderAllWriteOnce":        namesTest.writesInAnyOrder,
		"ChecksEachOfManyNames":                        namesTest.checksManyNames,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(namesTest{t, open(t)})
		})
	}
}

type namesTest struct {
	*testing.T
	Store
}

func (t namesTest) read(name string, token fencelock.Token) error {
	return t.Read(testlock.Long(t.T), name, token)
}

func (t namesTest) write(names []string, tokens ...fencelock.Token) error {
	return t.Write(testlock.Long(t.T), names, tokens)
}

func (t namesTest) writeStrict(names []string, tokens ...fencelock.Token) error {
	return t.WriteStrict(testlock.Long(t.T), names, tokens)
}

func (t namesTest) requireStale(err error, name string, have, want fencelock.Token) {
	t.Helper()
	var stale *fencelock.StaleError
	require.ErrorAs(t, err, &stale)
	require.Equal(t, &fencelock.StaleError{Name: name, Have: have, Want: want}, stale)
}

func (t namesTest) refusesBadInput() {
	before := t.Sent()
	require.ErrorContains(t, t.write(nil), "0 names and 0 tokens")
	require.ErrorContains(t, t.write([]string{"a", "b"}, 1), "2 names and 1 tokens")
	require.ErrorContains(t, t.write([]string{"a"}, 1, 2), "1 names and 2 tokens")
	require.ErrorContains(t, t.write([]string{"a", "b", "a"}, 1, 2, 3), `"a" is given twice`)
	require.ErrorContains(t, t.write([]string{"a", ""}, 1, 1), "empty")
	require.ErrorContains(t, t.write([]string{"a", "b"}, 1, 0), `"b": the token is 0`)
	require.Equal(t, before, t.Sent())

	require.NoError(t, t.write([]string{"a", "b"}, 1, 1))
	require.Greater(t, t.Sent(), before, "the test must be able to see a request")
}

// The successor will write what it has read, so the late write would be lost, but only on one side.
func (t namesTest) refusesALateWrite() {
	for i, c := range []struct{ first, second, taken string }{
		{"a", "b", "b"}, {"a", "b", "a"}, {"b", "a", "b"}, {"b", "a", "a"},
	} {
		round := strconv.Itoa(i)
		names := []string{round + c.first, round + c.second}
		for _, name := range names {
			require.NoError(t, t.read(name, 5))
		}
		require.NoError(t, t.read(round+c.taken, 6))
		t.requireStale(t.write(names, 5, 5), round+c.taken, 5, 6)
		t.requireStale(t.writeStrict(names, 5, 5), round+c.taken, 5, 6)
	}
	require.Zero(t, t.Writes())
}

func (t namesTest) shutsOutEachName() {
	names, tokens := []string{"9", "c", "10"}, []fencelock.Token{20, 30, 10}
	require.NoError(t, t.write(names, tokens...))
	for i, name := range names {
		t.requireStale(t.read(name, tokens[i]-1), name, tokens[i]-1, tokens[i])
		t.requireStale(t.write([]string{name}, tokens[i]-1), name, tokens[i]-1, tokens[i])
		require.NoError(t, t.read(name, tokens[i]))
	}
	require.Equal(t, 1, t.Writes())
}

func (t namesTest) admitsAllOrNone() {
	names, tokens := []string{"9", "c", "10"}, []fencelock.Token{20, 30, 10}
	require.NoError(t, t.write(names, tokens...))
	for i, name := range names {
		oneStale := []fencelock.Token{99, 99, 99}
		oneStale[i] = 1
		t.requireStale(t.write(names, oneStale...), name, 1, tokens[i])
		t.requireStale(t.writeStrict(names, oneStale...), name, 1, tokens[i])
	}
	require.NoError(t, t.write(names, tokens...), "a refused call has raised a fence")

	withNew := []string{"a", "c", "d"}
	t.requireStale(t.writeStrict(withNew, 99, 1, 99), "c", 1, 30)
	require.NoError(t, t.writeStrict(withNew, 1, 31, 1), "a refused call has raised a new fence")
	require.Equal(t, 3, t.Writes())
}

func (t namesTest) reportsTheFirstName() {
	names := []string{"apple", "9", "Zebra", "10"}
	require.NoError(t, t.writeStrict(names, 10, 20, 30, 40))
	t.requireStale(t.write(names, 1, 2, 3, 4), "10", 4, 40)
	t.requireStale(t.write(names, 1, 2, 3, 40), "9", 2, 20)
	t.requireStale(t.write(names, 1, 20, 3, 40), "Zebra", 3, 30)
	t.requireStale(t.writeStrict(names, 1, 21, 30, 41), "Zebra", 30, 31)
}

func (t namesTest) strictUsesUpEveryToken() {
	names := []string{"b", "c", "a"}
	for _, name := range names {
		require.NoError(t, t.read(name, 5))
	}
	require.NoError(t, t.writeStrict(names, 5, 5, 5))
	for i, name := range names {
		t.requireStale(t.writeStrict([]string{name}, 5), name, 5, 6)
		oneUsed := []fencelock.Token{6, 6, 6}
		oneUsed[i] = 5
		t.requireStale(t.writeStrict(names, oneUsed...), name, 5, 6)
	}
	require.NoError(t, t.writeStrict(names, 6, 6, 6), "a refused call has used up a token")
	require.Equal(t, 2, t.Writes())
}

func (t namesTest) leavesTheSlicesAlone() {
	var buf testargs.Buffer
	names, tokens := []string{buf.String("n2"), buf.String("n1")}, []fencelock.Token{7, 5}
	require.NoError(t, t.write(names, tokens...))
	require.Equal(t, []string{"n2", "n1"}, names)
	require.Equal(t, []fencelock.Token{7, 5}, tokens)

	tokens[0] = 6
	err := t.write(names, tokens...)
	buf.Overwrite()
	clear(names)
	clear(tokens)
	t.requireStale(err, "n2", 6, 7)

	// The slices of a cancelled call are reused at once, too.
	testargs.RunFence(t.T, "second", func(ctx context.Context, name string, token fencelock.Token) error {
		names, tokens := []string{name, "first"}, []fencelock.Token{token, 1}
		defer clear(names)
		defer clear(tokens)
		return t.Write(ctx, names, tokens)
	})
}

// All calls have the same tokens, so they overlap, as those of a stale holder and its successor do.
func (t namesTest) writesInAnyOrder() {
	callers := 200
	if testing.Short() {
		callers = 20
	}
	ctx, errs := testlock.Bulk(t.T), make([]error, callers)
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			names := []string{"a", "b", "c"}
			rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
			errs[i] = t.Write(ctx, names[:2], []fencelock.Token{1, 1})
		})
	}
	all.Wait()
	require.NoError(t, errors.Join(errs...))
	require.Equal(t, callers, t.Writes())
}

func (t namesTest) checksManyNames() {
	const n = 40 // etcd allows 63
	var names []string
	for i := range n {
		names = append(names, strconv.Itoa(i))
	}
	tokens := slices.Repeat([]fencelock.Token{1}, n)
	ctx := testlock.Bulk(t.T) // on ZooKeeper, each new name takes three round trips
	require.NoError(t, t.Write(ctx, names, tokens))
	last := slices.Max(names)
	require.NoError(t, t.read(last, 2))
	t.requireStale(t.Write(ctx, names, tokens), last, 1, 2)
	require.Equal(t, 1, t.Writes())
}
