package redismigrate

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Resharding can leave a master with a single slot, which CLUSTER NODES does not show as a range.
func TestASingleSlotCountsAsOne(t *testing.T) {
	first := identity{isCluster: true, slots: "0-6 8-16382"}
	require.NoError(t, checkSlots([]identity{first, {isCluster: true, slots: "7 16383"}}))
	require.ErrorContains(t, checkSlots([]identity{first, {isCluster: true, slots: "7"}}), "16383 of")
}
