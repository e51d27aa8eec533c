package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// newModule writes a module with one test, whose body is given, and returns its directory.
func newModule(t *testing.T, body string) string {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module example.com/m\ngo 1.27\n"), 0o666))
	test := "package m\nimport \"testing\"\nfunc TestIt(t *testing.T) { " + body + " }\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "m_test.go"), []byte(test), 0o666))
	return dir
}

func TestResultIsThatOfTheTests(t *testing.T) {
	for name, c := range map[string]struct {
		body, output string
		passes       bool
	}{
		"a missing server": {`println("SKIPPED: install it"); t.Skip()`, "what they need:\n  install it\n", true},
		"a failure":        {`t.Fatal("two holders")`, "two holders", false},
		"a long failure": {
			`for _, name := range []string{"a", "b", "c"} { t.Run(name, func(t *testing.T) { for range 99 { t.Error(name) } }) }`,
			": 3 tests, first TestIt/a, last TestIt/c\n", false,
		},
		"a compiler error": {`nonsense()`, "undefined: nonsense", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("TMPDIR", t.TempDir())
			var out strings.Builder
			require.Equal(t, c.passes, run(&out, []string{newModule(t, c.body)}, selection{}, []string{"-vet=off"}, 1), &out)
			require.Contains(t, out.String(), c.output)
		})
	}
}

func TestALongFailureShowsItsBeginningAndItsEnd(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	output := "first\n" + strings.Repeat("noise\n", 1000) + "last\n"
	shown := excerpt(output)
	require.Regexp(t, `^first\n(noise\n)+.* lines .*\n(noise\n)+last$`, shown)
	require.Less(t, strings.Count(shown, "\n"), 100)

	saved, err := filepath.Glob(filepath.Join(os.TempDir(), "*"))
	require.NoError(t, err)
	require.Len(t, saved, 1)
	require.Contains(t, shown, saved[0])
	whole, err := os.ReadFile(saved[0])
	require.NoError(t, err)
	require.Equal(t, output, string(whole))
}

func TestASelectionAndTheRestShareNoPackage(t *testing.T) {
	folders := []string{"pg", "internal/test/torture"}
	for dir, inside := range map[string]bool{"pg": true, "pg/pgsql": true, "internal/test/torture": true, ".": false, "pgx": false, "internal": false} {
		require.Equal(t, inside, selection{only: folders}.has(dir), dir)
		require.Equal(t, !inside, selection{except: folders}.has(dir), dir)
	}
}

func TestSilenceIsBrokenByProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		r := startReport(&out)
		r.begin("pg")
		<-time.After(2*progressInterval + time.Second)
		require.False(t, r.end(), "no test has run")
		require.Equal(t, 2, strings.Count(out.String(), "...   pg"), &out)
	})
}
