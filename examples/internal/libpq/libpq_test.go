// Package libpq tests package pgsql with lib/pq. It is not in the root module, so that users of
// fencelock do not depend on that driver.
package libpq

import (
	sqldriver "database/sql/driver"
	"testing"

	"github.com/lib/pq"

	"github.com/fencelock/fencelock/internal/test/testpg"
	"github.com/fencelock/fencelock/locktest"
)

var driver = testpg.Driver{Name: "postgres", Pooler: "&binary_parameters=yes", Direct: "&binary_parameters=yes", ShortScope: locktest.ScopeCore}

func TestMain(m *testing.M) { driver.Main(m) }

func TestLibPQ(t *testing.T) { driver.Run(t) }

func newConnector(url string) (sqldriver.Connector, error) { return pq.NewConnector(url) }

func TestOpenLease(t *testing.T) {
	t.Parallel()
	testpg.RunOpenLease(t, newConnector)
}

func TestOpenLeaseKeepsItsLocksUnderLoad(t *testing.T) { testpg.RunOpenLeaseUnderLoad(t, newConnector) }

func TestOpenLeaseConformance(t *testing.T) { driver.RunOpenLeaseConformance(t, newConnector) }
