package sqlkit_test

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// After a crash of the server, a user would search right code in vain for the other causes.
func TestABrokenTransactionPointsToItsCausesAndBlamesNone(t *testing.T) {
	err := sqlkit.ExplainBrokenTx(io.EOF)
	require.ErrorIs(t, err, io.EOF)
	require.ErrorContains(t, err, "#a-transaction-loses-its-connection")
	require.NotContains(t, err.Error(), "IdleTimeout")
}
