package sql

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// GORM cannot stop the goroutine of its cache for PrepareStmt.
func TestMain(m *testing.M) {
	testserver.Main(m, goleak.IgnoreTopFunction("gorm.io/gorm/internal/lru.NewLRU[...].func1"))
}
