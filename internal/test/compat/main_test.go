package compat

import (
	"flag"
	"testing"

	"github.com/redis/go-redis/v9/logging"

	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	peerbackends "github.com/fencelock/fencelock/internal/test/compat/peer/backends"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestMain(m *testing.M) {
	logging.Disable() // go-redis logs each failed dial, and we stop servers on purpose
	// The backends mostly wait for their servers to start, so all of them can do that at once.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	testserver.Main(m)
}

// program is the peer of the root module.
var program = harness.Program{Root: "../../..", Module: ".", Open: peerbackends.Open}

func startPresent(t *testing.T, c peer.Config) harness.Process { return program.StartPresent(t, c) }
