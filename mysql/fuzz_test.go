package mysql

import (
	"strings"
	"testing"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// No name or attempt gets out of its quotes, and what is prepared has as many
// arguments as places.
func FuzzStatements(f *testing.F) {
	for _, s := range []string{"n", "'", `\`, "$key", "?", "\x00", "é", "a' OR '1", strings.Repeat("x", 300)} {
		f.Add(s, s, int64(7), 3)
	}
	t := tables{locks: "`l`", rows: "`r`", fences: "`f`"}
	f.Fuzz(func(tt *testing.T, name, attempt string, token int64, n int) {
		v := values{key: sqlkit.KeyOf(name), name: name, attempt: attempt, locker: attempt, queueID: attempt, holder: name, n: n}
		for _, s := range []statement{takeSQL, enqueueSQL, readSQL, renewSQL, releaseSQL, keepSQL, cancelSQL, counterSQL, issueSQL, swapZeroSQL, enterSQL, claimSQL, enqueueIfIdleSQL, cancelIfIdleSQL} {
			text := t.text(s, v)
			for i, quoted := range strings.Split(text, "'") {
				if i%2 == 1 && strings.ContainsAny(quoted, "\\?$") {
					tt.Errorf("%q is in the quotes of %s", quoted, text)
				}
			}
			if strings.Count(text, "'")%2 != 0 {
				tt.Errorf("a quote is open in %s", text)
			}
			text, args := t.prepared(s, v)
			if strings.Count(text, "?") != len(args) {
				tt.Errorf("%d arguments for %s", len(args), text)
			}
		}
	})
}

// Whatever a server gives to LAST_INSERT_ID, it is a block of good tokens or an error.
func FuzzBlock(f *testing.F) {
	for _, result := range []uint64{0, 1, 1 << 12, 1<<12 | 7, 9<<12 | 7, 1<<64 - 1} {
		f.Add(result)
	}
	f.Fuzz(func(t *testing.T, result uint64) {
		if first, last, err := blockOf(result); err == nil && (first < 1 || last < first) {
			t.Errorf("%#x is the block %d to %d", result, first, last)
		}
	})
}
