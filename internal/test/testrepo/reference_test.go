package testrepo

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/option"
)

func TestTheReferenceSaysWhereEachOptionIsAllowed(t *testing.T) {
	enterRoot(t)
	page, err := os.ReadFile("docs/reference.md")
	require.NoError(t, err)
	for f := range option.Common {
		var where []string
		if option.ForLocker.Allows(f) {
			where = append(where, "`New`")
		}
		if option.ForAcquire.Allows(f) {
			where = append(where, "a call")
		}
		if option.ForNames.Allows(f) {
			where = append(where, "a fence")
		}
		require.Contains(t, string(page), "\n| `"+f.String()+"` | "+strings.Join(where, ", ")+" | ")
	}
}
