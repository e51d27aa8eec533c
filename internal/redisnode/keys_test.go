package redisnode

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testserver"
)

var oddNames = []string{
	"a", "{", "}", "{}", "}{", "{}{a}", "{a}", "{a}b", "x{a}b{c}", "{{a}}", "a}b{c}d", "{a", "a}", "\x00", "{\x00}",
	"🔒", "{🔒}x", "{}🔒", "fencelock/{}", "fencelock/}{", "%", "{%}", "12", "{12}", "a b",
}

func TestOwnKeysAreInTheSlotOfTheirKey(t *testing.T) {
	s := testserver.StartRedis(t, "--cluster-enabled", "yes")
	for _, prefix := range []string{"", "fencelock/", "{app}", "x{app}y", "a}b"} {
		require.NoError(t, CheckPrefix(prefix))
		keys := make(map[string]string)
		for _, name := range oddNames {
			key := prefix + name
			require.EqualValues(t, s.Do("CLUSTER", "KEYSLOT", key), Slot(key), "%q", key)
			for _, suffix := range []string{":state", ":queue"} {
				own := OwnKey(prefix, key, suffix)
				require.EqualValues(t, s.Do("CLUSTER", "KEYSLOT", key), s.Do("CLUSTER", "KEYSLOT", own), "%q and %q", key, own)
				require.True(t, strings.HasPrefix(own, prefix), "%q", own)
				require.NotContains(t, keys, own, "of %q", key)
				keys[own] = key
			}
		}
	}
	for _, prefix := range []string{"{", "a{b", "{}", "}{"} {
		require.ErrorContains(t, CheckPrefix(prefix), "brace", prefix)
	}
}

func BenchmarkOwnKeyOfClosingBrace(b *testing.B) {
	for i := range b.N {
		OwnKey("", fmt.Sprint(i, "}"), ":state")
	}
}

// Such a key needs a number in its slot. A search for it would make thousands of strings, and take a millisecond per key.
func TestOwnKeyOfClosingBraceNeedsNoSearch(t *testing.T) {
	require.Less(t, testing.AllocsPerRun(10, func() { OwnKey("fencelock/", "fencelock/{}", ":state") }), 100.0)
}

func TestEachSlotHasANumber(t *testing.T) {
	for slot, n := range numberInSlot() {
		require.EqualValues(t, slot, Slot(fmt.Sprint(n)))
	}
}
