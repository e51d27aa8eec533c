//go:build unix

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestAnAbsurdSizeGetsAnError(t *testing.T) {
	t.Parallel()
	const absurd = "9223372036854775807"
	for url, parameter := range map[string]string{
		"redis://NOBODY?pool_size=" + absurd:                         "pool_size",
		"redis://NOBODY?pool_size=2&pool_size=" + absurd:             "pool_size",
		"redis+cluster://NOBODY?pool_size=" + absurd:                 "pool_size",
		"redis+sentinel://NOBODY/m?pool_size=" + absurd:              "pool_size",
		"redis+redlock://NOBODY,NOBODY2,NOBODY3?pool_size=" + absurd: "pool_size",

		"redis://NOBODY?pool_size=1000001":                     "pool_size",
		"redis://NOBODY?pipeline_pool_size=" + absurd:          "pipeline_pool_size",
		"redis://NOBODY?min_idle_conns=-" + absurd:             "min_idle_conns",
		"redis://NOBODY?pipeline_min_idle_conns=" + absurd:     "pipeline_min_idle_conns",
		"redis://NOBODY?max_idle_conns=" + absurd:              "max_idle_conns",
		"redis://NOBODY?max_active_conns=2147483648":           "max_active_conns",
		"redis://NOBODY?read_buffer_size=" + absurd:            "read_buffer_size",
		"redis://NOBODY?write_buffer_size=" + absurd:           "write_buffer_size",
		"redis://NOBODY?pipeline_read_buffer_size=" + absurd:   "pipeline_read_buffer_size",
		"redis://NOBODY?pipeline_write_buffer_size=" + absurd:  "pipeline_write_buffer_size",
		"postgres://NOBODY?pool_min_conns=1000001":             "pool_min_conns",
		"postgres://NOBODY?pool_min_idle_conns=1000001":        "pool_min_idle_conns",
		"postgres://NOBODY?statement_cache_capacity=1000001":   "statement_cache_capacity",
		"postgres://NOBODY?description_cache_capacity=1000001": "description_cache_capacity",
	} {
		t.Run(url, func(t *testing.T) {
			code, _, stderr := fence(t, on(atNobody(t, url)), "status", "--name", "x").wait()
			require.Equal(t, exitUsage, code, stderr)
			require.Contains(t, stderr, "the parameter "+parameter+" is out of range")
			require.NotContains(t, stderr, absurd)
		})
	}
}

// People write such numbers for "no limit" and for "none".
func TestLargeAndNegativeSizesThatWorkAreAccepted(t *testing.T) {
	t.Parallel()
	redis := patientRedis(testserver.SharedRedis(t).Addr())
	for _, query := range []string{
		"&pool_size=100000&max_active_conns=2147483647&max_idle_conns=2147483647",
		"&pipeline_pool_size=-1&min_idle_conns=-1&read_buffer_size=16777216",
	} {
		name := testserver.Prefix(t) + "x"
		code, _, stderr := fence(t, on(redis+query), "run", "--name", name, "--", "true").wait()
		require.Zero(t, code, stderr)
	}
}

func TestANegativeMinimumOfConnectionsMeansNone(t *testing.T) {
	t.Parallel()
	url := "postgres://" + nobody(t) + "?pool_min_conns=-1&pool_min_idle_conns=-1"
	code, _, stderr := fence(t, on(url), "status", "--name", "x").wait()
	require.Equal(t, exitUnreachable, code, stderr)
	require.Contains(t, stderr, "connection refused")
}
