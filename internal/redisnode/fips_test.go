package redisnode

import (
	"crypto/fips140"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestScriptsHaveTheirNamesInFIPSOnlyMode(t *testing.T) {
	t.Parallel()
	if os.Getenv("GODEBUG") == "fips140=only" {
		require.Equal(t, "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", NewScript("return 1").hash)
		require.True(t, fips140.Enforced(), "the mode must stay on for the rest of the program")
		return
	}
	again := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	again.Env = append(os.Environ(), "GODEBUG=fips140=only")
	output, err := again.CombinedOutput()
	require.NoError(t, err, "%s", output)
}
