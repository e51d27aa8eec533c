package jobtest_test

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestTheStoryHasTheUsersLinesIfGoTestGetsFiles(t *testing.T) {
	long(t)
	test := exec.CommandContext(t.Context(), "go", "test", "-vet=off",
		"testdata/nolock/main.go", "testdata/nolock/main_test.go")
	test.Env = append(test.Environ(), "REDIS_ADDR="+testserver.StartRedis(t).Addr())
	output, err := test.CombinedOutput()
	require.Error(t, err)
	require.Regexp(t, `on connection 1 at main\.go:\d+, from main_test\.go:\d+`, string(output))
}
