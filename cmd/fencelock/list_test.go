//go:build unix

package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestListShowsTheHeldLocksWithABeginning(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	do := func(args ...string) string {
		code, stdout, stderr := fence(t, p.env, append([]string{args[0], "--prefix", p.prefix}, args[1:]...)...).wait()
		require.Zero(t, code, stderr)
		return stdout
	}
	require.Equal(t, "NAME  HOLDER  SINCE  EXPIRES IN  WAITERS\n", do("list"))
	require.Empty(t, do("list", "--json"))
	for _, name := range []string{"order 2", "order 1", "orders", "-x", "a\tb\n"} {
		testlock.Acquire(t, p, name, fencelock.TTL(time.Hour))
	}
	testlock.Release(t, testlock.Acquire(t, p, "order 3"))
	require.Regexp(t, `^NAME .*\norder 1  .+  20\d\d-\S+ +(59m\S+|1h0m0s) +0\norder 2 .*\n$`, do("list", "order "))
	require.Regexp(t, `^NAME .*\n-x .*\n"a\\tb\\n" .*\norder 1 .*\norder 2 .*\norders .*\n$`, do("list"))
	require.Empty(t, do("list", "order*", "--json"))

	// The first renewal stores the holder, and must not fall between the two commands.
	testlock.Eventually(t, func() bool {
		s, err := p.Status(t.Context(), "-x")
		return err == nil && s.Holder != ""
	}, "the first renewal")
	var listed, status map[string]any
	require.NoError(t, json.Unmarshal([]byte(do("list", "--json", "--", "-")), &listed))
	require.NoError(t, json.Unmarshal([]byte(do("status", "--json", "--name=-x")), &status))
	require.Positive(t, listed["for_ms"])
	listed["for_ms"] = status["for_ms"]
	require.Equal(t, status, listed)
}

func TestAScriptGetsEachNameBackFromJSON(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	names := func(lines string) (found []string) {
		for line := range strings.Lines(lines) {
			var object struct {
				Name  string
				Bytes []byte `json:"name_base64"`
			}
			require.NoError(t, json.Unmarshal([]byte(line), &object))
			found = append(found, cmp.Or(string(object.Bytes), object.Name))
		}
		return found
	}
	held := []string{"a\xff", "a\xfe", "a\ufffd"}
	for _, name := range held {
		testlock.Acquire(t, p, name, fencelock.TTL(time.Hour))
	}
	_, stdout, _ := fence(t, p.env, "list", "--json", "--prefix", p.prefix).wait()
	require.ElementsMatch(t, held, names(stdout))
	require.Equal(t, 2, strings.Count(stdout, "name_base64"), "valid UTF-8 does not need it")

	_, stdout, _ = fence(t, p.env, "status", "--json", "--prefix", p.prefix, "--name", "a\xfe").wait()
	require.Equal(t, []string{"a\xfe"}, names(stdout))
	_, _, events := fence(t, p.env, "run", "--json", "--quiet", "--prefix", p.prefix, "--name", "b\xff", "true").wait()
	require.Equal(t, []string{"b\xff", "b\xff", "b\xff"}, names(events))
}

func TestListMarksWhatIsShortenedSharedOrUnknown(t *testing.T) {
	t.Parallel()
	entries := func(yield func(fencelock.Entry, error) bool) {
		_ = yield(fencelock.Entry{Name: "long", Shortened: true, Held: true, Waiters: -1}, nil) &&
			yield(fencelock.Entry{Name: "b", Held: true, Holder: "web", Shared: 2, For: time.Second, Waiters: 3}, nil) &&
			yield(fencelock.Entry{}, io.ErrUnexpectedEOF)
	}
	var table, objects strings.Builder
	require.ErrorIs(t, printTable(&table, entries), io.ErrUnexpectedEOF)
	require.Equal(t, `NAME              HOLDER             SINCE  EXPIRES IN  WAITERS
b                 web (shared by 2)  -      1s          3
long (shortened)  -                  -      -           -
`, table.String())
	require.ErrorIs(t, printObjects(&objects, entries), io.ErrUnexpectedEOF)
	require.Contains(t, objects.String(), `{"held":true,"name":"long","shortened":true}`)
}

func TestALongTableIsPrintedWhileItIsRead(t *testing.T) {
	t.Parallel()
	var table strings.Builder
	require.NoError(t, printTable(&table, func(yield func(fencelock.Entry, error) bool) {
		for i := range tableRows + 1 {
			require.Equal(t, i == tableRows, table.Len() > 0)
			yield(fencelock.Entry{Name: fmt.Sprint(i)}, nil)
		}
	}))
	require.Equal(t, 1+tableRows+1, strings.Count(table.String(), "\n"))
}
