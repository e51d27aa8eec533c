//go:build unix

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestRunWorksInFIPSOnlyMode(t *testing.T) {
	t.Parallel()
	env := append(on("redis://"+testserver.StartRedis(t).Addr()), "GODEBUG=fips140=only")
	code, stdout, stderr := fence(t, env, "run", "--name", "n", "--", "echo", "held").wait()
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "held")
}
