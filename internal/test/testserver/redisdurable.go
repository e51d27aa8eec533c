package testserver

import (
	"regexp"
	"strings"
	"testing"
)

// StartDurableRedis is StartRedis with the block of configuration that docs/redis.md gives to users.
// So a test that kills the server shows that the documented settings are enough.
func StartDurableRedis(tb testing.TB, args ...string) *Redis {
	tb.Helper()
	return StartRedis(tb, append(DurableRedisSettings(tb), args...)...)
}

// DurableRedisSettings returns the arguments that StartDurableRedis gives to the server.
func DurableRedisSettings(tb testing.TB) []string {
	tb.Helper()
	block := regexp.MustCompile("(?s)```conf\n(.*?)```").FindStringSubmatch(readPage(tb, "docs/redis.md"))
	if block == nil {
		tb.Fatalf("testserver: docs/redis.md has no block of configuration")
	}
	var settings []string
	for line := range strings.Lines(block[1]) {
		settings = append(settings, strings.Fields("--"+line)...)
	}
	return settings
}
