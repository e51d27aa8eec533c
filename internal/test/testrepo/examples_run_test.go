package testrepo

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// go test only compiles an Example that has no output comment, which says nothing about its strings.
func TestEveryExampleWithSQLOrLuaIsRun(t *testing.T) {
	example := regexp.MustCompile(`(?ms)^func (Example\w*)\(\) \{$(.*?)^\}$`)
	statement := regexp.MustCompile(`\b(SELECT|INSERT|UPDATE|DELETE) |redis\.p?call\(`)
	files, found := goFiles(t), 0
	isRun := func(dir, name string) bool {
		for path, code := range files {
			if filepath.Dir(path) == dir && strings.Contains(code, "Printed(t, "+name+")") {
				return true
			}
		}
		return false
	}
	for path, code := range files {
		if !strings.Contains(code, "\nfunc Example") {
			continue
		}
		indented, err := os.ReadFile(path)
		require.NoError(t, err)
		for _, m := range example.FindAllStringSubmatch(string(indented), -1) {
			if name, body := m[1], m[2]; statement.MatchString(body) {
				found++
				if !isRun(filepath.Dir(path), name) {
					t.Errorf("%s: run %s against its server, with testlock.Printed", path, name)
				}
			}
		}
	}
	require.NotZero(t, found)
}
