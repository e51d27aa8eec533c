package clientgolock_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/clientgolock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/mem"
)

func TestArgumentsOfNewMayBeReused(t *testing.T) {
	l, err := mem.New(mem.NewServer())
	require.NoError(t, err)
	var buf testargs.Buffer
	lock, err := clientgolock.New(l, buf.String("a"), clientgolock.Config{Identity: buf.String("pod-1")})
	buf.Overwrite()
	require.NoError(t, err)
	require.Equal(t, "a", lock.Describe())
	require.Equal(t, "pod-1", lock.Identity())
}

// The elector would log the name at each attempt, and never lead.
func TestNewRefusesAHugeName(t *testing.T) {
	simulate(t, "", func(t *testing.T, w *world) {
		testargs.RequireValidName(t, func(name string) error {
			_, err := clientgolock.New(w.open(), name, clientgolock.Config{})
			return err
		})
	})
}
