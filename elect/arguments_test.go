package elect_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

func TestArgumentsOfNewMayBeReused(t *testing.T) {
	server := mem.NewServer()
	l, err := mem.New(server)
	testlock.Open(t, l, err)
	var buf testargs.Buffer
	election := elect.New(l, buf.String("a"))
	buf.Overwrite()
	var held []string
	require.NoError(t, election.Run(t.Context(), func(context.Context, fencelock.Token) error {
		held = server.Held()
		return nil
	}))
	require.Equal(t, []string{"a"}, held)
}
