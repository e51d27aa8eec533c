package pgstore

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// fieldsError has the methods of an error of bun's pgdriver.
type fieldsError map[byte]string

func (e fieldsError) Error() string       { return e['M'] }
func (e fieldsError) Field(k byte) string { return e[k] }

type failingCommit struct {
	Tx
	err error
}

func (c failingCommit) Commit(context.Context) error { return c.err }
func (failingCommit) IsEnded(error) bool             { return false }
func (failingCommit) IsBroken() bool                 { return false }

func TestARefusedCommitIsRecognisedWithoutSQLState(t *testing.T) {
	for code, unknown := range map[string]bool{"23505": false, idleTimeout: false, SerializationFailure: false, "57P01": true, "": true} {
		err := GuardedTx{}.commit(t.Context(), failingCommit{err: fieldsError{'C': code, 'M': "no commit"}})
		require.ErrorContains(t, err, "no commit")
		require.Equal(t, unknown, errors.Is(err, sqlkit.ErrCommitUnknown), code)
	}
}
