package redisnode

import (
	"strings"
	"testing"
)

func FuzzOwnKey(f *testing.F) {
	for _, name := range []string{"n", "{", "}", "{}", "{}{a}", "{a}b", "a{b}c", "}a{", "\x00", "{a}:x:b"} {
		for _, prefix := range []string{"", "fencelock/", "{app}", "a}b", "app{}/", "{"} {
			f.Add(prefix, name, "n")
			f.Add(prefix, name, "{a}:x:b")
		}
	}
	f.Fuzz(func(t *testing.T, prefix, a, b string) {
		if prefix+a == "" || prefix+b == "" {
			return
		}
		const suffix, other = ":x:own", ":y:own"
		a, b = prefix+a, prefix+b
		own := OwnKey(prefix, a, suffix)
		if Slot(own) != Slot(a) || !strings.Contains(own, prefix) || !IsOwnKey(own, suffix) {
			t.Errorf("%q is no own key of %q with the prefix %q", own, a, prefix)
		}
		if own == OwnKey(prefix, a, other) || a != b && own == OwnKey(prefix, b, suffix) {
			t.Errorf("%q belongs to both %q and %q", own, a, b)
		}
	})
}
