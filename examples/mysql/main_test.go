package main

import (
	"errors"
	"os"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func TestThePageShowsTheWholeProgram(t *testing.T) {
	page, err := os.ReadFile("../../docs/mysql.md")
	require.NoError(t, err)
	program, err := os.ReadFile("main.go")
	require.NoError(t, err)
	require.Contains(t, string(page), "```go\n"+string(program)+"```\n")
}

func TestCopiesThatRunAtOnceLoseNoUpdate(t *testing.T) {
	server := testserver.SharedMySQL(t).NewDatabase(t)
	server.Exec("CREATE TABLE invoices (id bigint PRIMARY KEY, total bigint NOT NULL)")
	server.Exec("INSERT INTO invoices VALUES (17, 100)")
	t.Setenv("MYSQL_DSN", server.DSN())
	var copies sync.WaitGroup
	for range 2 {
		copies.Go(func() {
			ctx := testlock.Bulk(t)
			err := run(ctx)
			for errors.Is(err, fencelock.ErrHeld) { // a stall can use up its Wait
				err = run(ctx)
			}
			assert.NoError(t, err)
		})
	}
	copies.Wait()
	require.Equal(t, []string{"120"}, server.Strings("SELECT total FROM invoices"))
}
