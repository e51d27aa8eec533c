//go:build !linux

package failover

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestNeedsLinux(t *testing.T) {
	if testing.Short() {
		t.Skip("the tests of this package take minutes")
	}
	testserver.Missing(t, "dropping packets needs the network namespaces of Linux")
}
