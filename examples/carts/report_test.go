package main

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheReportReturnsTheErrorOfItsQuery(t *testing.T) {
	t.Parallel()
	s, _ := openShop(t)
	require.NoError(t, s.report(t.Context(), time.Now(), 1))
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, s.report(ended, time.Now(), 1), context.Canceled)
}
