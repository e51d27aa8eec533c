package sql

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestMain(m *testing.M) {
	testserver.Main(m)
}
