package etcd

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

func TestTokensDoNotOverflow(t *testing.T) {
	const lastRevision = math.MaxInt64 >> tokenBits
	r := lease.Request{Tokens: 1 << tokenBits}
	_, last, err := tokensOf(lastRevision, r)
	require.NoError(t, err)
	require.EqualValues(t, int64(math.MaxInt64), last)
	for _, revision := range []int64{lastRevision + 1, math.MaxInt64} {
		_, err = firstToken(revision)
		require.ErrorIs(t, err, fencelock.ErrRegressed, revision)
	}
}
