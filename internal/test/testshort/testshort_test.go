package testshort_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testshort"
)

const childEnv = "FENCELOCK_TEST_PRINT_SHORT"

func TestMain(m *testing.M) {
	testshort.ByDefault()
	if os.Getenv(childEnv) != "" {
		fmt.Print(testing.Short())
		return
	}
	m.Run()
}

func TestTestsAreShortUnlessTheCommandLineAsksForMore(t *testing.T) {
	for flags, short := range map[string]bool{
		"":                              true,
		"-test.v -test.count=2":         true,
		"-test.skip=X":                  true,
		"-test.run=":                    true,
		"-test.short":                   true,
		"-test.short -test.run=X":       true,
		"-test.short=false -test.short": true,
		"-test.short=false":             false,
		"-test.short -test.short=false": false,
		"-test.run=X":                   false,
		"-test.bench=X -test.run=":      false,
		"-test.fuzz=X":                  false,
	} {
		child := exec.CommandContext(t.Context(), os.Args[0], strings.Fields(flags)...)
		child.Env = append(os.Environ(), childEnv+"=1")
		out, err := child.Output()
		require.NoError(t, err, "flags %q", flags)
		require.Equal(t, fmt.Sprint(short), string(out), "flags %q", flags)
	}
}
