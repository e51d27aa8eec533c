package pgsql_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestExamples(t *testing.T) {
	db := testserver.SharedPostgres(t).NewDatabase(t)
	t.Setenv("DATABASE_URL", db.URL())
	db.Exec("CREATE TABLE stock (item varchar(9) PRIMARY KEY, units int)")
	db.Exec("INSERT INTO stock VALUES ('mug', 2)")
	db.Exec("CREATE TABLE invoices (id bigint PRIMARY KEY, total int, paid int)")
	db.Exec("INSERT INTO invoices VALUES (7, 100, 0)")
	db.Exec("GRANT ALL ON stock, invoices TO PUBLIC")

	require.Empty(t, testlock.Printed(t, Example))
	require.Equal(t, []string{"100"}, db.Strings("SELECT paid FROM invoices"))
	for _, want := range []string{"sold\n", "sold\n", "sold out\n"} {
		require.Equal(t, want, testlock.Printed(t, ExampleWithTxLock))
	}

	db.Exec("DROP TABLE stock, invoices")
	for i, example := range []func(){Example, ExampleWithTxLock} {
		assert.Contains(t, testlock.Logged(example), "does not exist", "example %d hides the error", i)
	}
}
