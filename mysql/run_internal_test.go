package mysql

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// TryAny compares all of its names with all that are held. If that were quadratic, this test would
// run for many minutes.
func TestManyKeysAreComparedInLinearTime(t *testing.T) {
	keys := make([]sqlkit.Key, 1<<20)
	for i := range keys {
		binary.BigEndian.PutUint32(keys[i][:], uint32(i))
	}
	last := len(keys) - 1
	require.Equal(t, last, firstWithout(keys, keys[:last]))
	require.Equal(t, keys[last:], without(keys, keys[:last]))
}
