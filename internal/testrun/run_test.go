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
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module example.com/m\n"), 0o666))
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
		"a compiler error": {`nonsense()`, "undefined: nonsense", false},
	} {
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			require.Equal(t, c.passes, run(&out, []string{newModule(t, c.body)}, []string{"-vet=off"}, 1), &out)
			require.Contains(t, out.String(), c.output)
		})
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
