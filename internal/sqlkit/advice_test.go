package sqlkit_test

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// A holder that was paused has right code, and would search it in vain for the other causes.
func TestABrokenTransactionNamesAPauseAsACause(t *testing.T) {
	err := sqlkit.ExplainBrokenTx(io.EOF)
	require.ErrorIs(t, err, io.EOF)
	require.ErrorContains(t, err, "paused")
}
