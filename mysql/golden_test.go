package mysql

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

var update = flag.Bool("update", false, "write testdata/lease.golden.sql")

// The golden file shows the statements of a lease as the server gets them, ready to be pasted.
func TestLeaseStatementsAreThoseOfTheGoldenFile(t *testing.T) {
	const path = "testdata/lease.golden.sql"
	names := tables{locks: "`fencelock_locks`", rows: "`fencelock_rows`", fences: "`fencelock_fences`"}
	v := values{
		key: sqlkit.KeyOf("fencelock/n"), name: "fencelock/n", holder: "web-3", ttl: 30 * time.Second, n: 17,
		attempt: strings.Repeat("a", 32), queueID: strings.Repeat("b", 32),
	}
	v.keys = []sqlkit.Key{v.key}
	withMin := v
	withMin.min = 1234567

	var got strings.Builder
	got.WriteString("-- Written by: go test ./mysql -run GoldenFile -update\n" +
		"-- The attempt is aaa…, its id in the queue bbb…, the TTL 30 s, and it asks for 17 tokens.\n")
	for _, s := range []struct {
		name string
		sql  statement
		v    values
	}{
		{"takeSQL", takeSQL, v}, {"takeSQL with MinToken(1234567)", takeSQL, withMin},
		{"enqueueSQL", enqueueSQL, v}, {"readSQL", readSQL, v}, {"renewSQL", renewSQL, v},
		{"releaseSQL", releaseSQL, v}, {"keepSQL", keepSQL, v}, {"cancelSQL", cancelSQL, v},
		{"enqueueIfIdleSQL", enqueueIfIdleSQL, v}, {"cancelIfIdleSQL", cancelIfIdleSQL, v},
		{"shortenSQL", shortenSQL, v}, {"heldSQL", heldSQL, v}, {"plainlyHeldSQL", plainlyHeldSQL, v},
		{"unlockedLeasesSQL", unlockedLeasesSQL, v},
	} {
		fmt.Fprintf(&got, "\n-- %s\n%s;\n", s.name, names.text(s.sql, s.v))
	}
	text, args := names.prepared(takeSQL, v)
	fmt.Fprintf(&got, "\n-- takeSQL as it is prepared, with %d arguments\n%s;\n", len(args), text)

	if *update {
		require.NoError(t, os.WriteFile(path, []byte(got.String()), 0o644))
	}
	want, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, string(want), got.String())
}
