package cas

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"
)

const (
	maxSafeName = 253 // of a DNS name
	maxStem     = 60
)

var (
	dnsName    = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)
	hashSuffix = regexp.MustCompile(`\.[0-9a-f]{32}$`)
	notInStem  = regexp.MustCompile(`[^a-zA-Z0-9]+`)
)

// SafeName maps any string to a DNS name in lower case, of at most 253 bytes. The key of a lock in
// its [Store] is SafeName(prefix + name).
//
// A string that is such a name stays as it is. Any other becomes a readable stem, a dot and a hash
// of 32 hex digits. So does a name that already ends like that, so that different strings have
// different results.
func SafeName(s string) string {
	if len(s) <= maxSafeName && dnsName.MatchString(s) && !hashSuffix.MatchString(s) {
		return strings.Clone(s)
	}
	stem := strings.Trim(notInStem.ReplaceAllString(s[:min(len(s), maxStem)], "-"), "-")
	sum := sha256.Sum256([]byte(s))
	return cmp.Or(strings.ToLower(stem), "lock") + "." + hex.EncodeToString(sum[:16])
}
