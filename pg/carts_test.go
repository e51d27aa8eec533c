package pg_test

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testpg"
)

func TestCarts(t *testing.T) {
	t.Parallel()
	testpg.RunCarts(t, pgxClient)
}
