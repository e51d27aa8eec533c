package redlock

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

// docs/redlock.md gives this figure.
func TestMemoryOfAName(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const names = 10_000
	e := start(t, 1)
	l := dialWithoutTimeouts(t, e.addrs())
	testlock.Cycle(t, l, "loads the scripts")
	before := e[0].UsedMemory()
	for i := range names {
		require.NoError(t, testlock.Once(t.Context(), l, fmt.Sprintf("order:%08d", i)))
	}
	each := (e[0].UsedMemory() - before) / names
	t.Logf("%d bytes", each)
	require.Less(t, each, 400)
}
