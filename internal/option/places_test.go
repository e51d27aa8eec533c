package option

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// sourceOf returns the Go code, without tests, in the folders that match a pattern.
func sourceOf(t *testing.T, folders string) string {
	files, err := filepath.Glob(filepath.Join("..", "..", folders, "*.go"))
	require.NoError(t, err)
	var source strings.Builder
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			text, readErr := os.ReadFile(file)
			require.NoError(t, readErr)
			source.Write(text)
		}
	}
	return source.String()
}

func TestEveryOptionOfABackendHasItsPlaces(t *testing.T) {
	var declared []string
	key := regexp.MustCompile(`\bOf\[.*\] += "(.*)"`)
	for _, match := range key.FindAllStringSubmatch(sourceOf(t, "*")+sourceOf(t, "*/*"), -1) {
		declared = append(declared, match[1])
	}
	require.ElementsMatch(t, declared, slices.Collect(maps.Keys(places)))
}

func TestAMisplacedOptionNamesCallsThatExist(t *testing.T) {
	call := regexp.MustCompile(`(\w+)\.([A-Z]\w+)`)
	for option, text := range places {
		calls := call.FindAllStringSubmatch(text, -1)
		require.NotEmpty(t, calls, option)
		for _, c := range calls {
			source := sourceOf(t, strings.Replace(c[1], "pgsql", "pg/pgsql", 1))
			require.True(t, strings.Contains(source, "\nfunc "+c[2]+"("), "%s names %s", option, c[0])
		}
	}
}
