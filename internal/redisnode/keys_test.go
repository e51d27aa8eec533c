package redisnode

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

var oddNames = []string{
	"a", "{", "}", "{}", "}{", "{}{a}", "{a}", "{a}b", "x{a}b{c}", "{{a}}", "a}b{c}d", "{a", "a}", "\x00", "{\x00}",
	"🔒", "{🔒}x", "{}🔒", "fencelock/{}", "fencelock/}{", "%", "{%}", "12", "{12}", "a b",
}

func TestOwnKeysAreInTheSlotOfTheirKey(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, "--cluster-enabled", "yes")
	for _, prefix := range []string{"", "fencelock/", "{app}", "x{app}y", "a}b", "app{}/", "{", "a{b", "}{"} {
		keys := make(map[string]string)
		for _, name := range oddNames {
			key := prefix + name
			require.EqualValues(t, s.Do("CLUSTER", "KEYSLOT", key), Slot(key), "%q", key)
			for _, suffix := range []string{":state", ":queue"} {
				own := OwnKey(prefix, key, suffix)
				require.EqualValues(t, s.Do("CLUSTER", "KEYSLOT", key), s.Do("CLUSTER", "KEYSLOT", own), "%q and %q", key, own)
				require.True(t, IsOwnKey(own, suffix), "%q", own)
				require.NotContains(t, keys, own, "of %q", key)
				keys[own] = key
			}
		}
	}
}

func TestEachSlotHasItsOwnSlotKey(t *testing.T) {
	t.Parallel()
	for slot, n := range numberInSlot() {
		require.EqualValues(t, slot, Slot(fmt.Sprint(n)))
	}
	require.Equal(t, "fencelock/{3560}:s", SlotKey("fencelock/", "{3560}n", ":s"), "it is stored, so it must not change")
}

// These are stored, so they must not change.
func TestOwnKeys(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ prefix, key, own string }{
		{"fencelock/", "fencelock/n", "fencelock/{fencelock/n}:s"},
		{"fencelock/", "fencelock/{a}b", "fencelock/{a}fencelock/{a}b:s"},
		{"{app}/", "{app}/n", "{app}/{app}{app}/n:s"},
		{"{app}/", "n", "{app}/{n}:s"},
		{"app{}/", "n", "{n}app{}/{n}:s"},
	} {
		require.Equal(t, c.own, OwnKey(c.prefix, c.key, ":s"))
	}
	for _, key := range []string{":s", "n:s", "{}:s", "{n:s", "{a}b:s", "{a}{b}c:s", "{n}:x"} {
		require.False(t, IsOwnKey(key, ":s"), key)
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
	t.Parallel()
	for slot, n := range numberInSlot() {
		require.EqualValues(t, slot, Slot(fmt.Sprint(n)))
	}
}
