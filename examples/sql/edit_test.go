package sql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/pg"
)

// saver is saveDocument for document 1.
type saver func(ctx context.Context, loaded int64, body string) error

// editTogether lets ten people load the document, and only then lets each save it with one more
// line. It repeats that five times, and returns the numbers of accepted saves and of stored lines.
func editTogether(t *testing.T, db *sql.DB, save saver) (accepted, stored int) {
	execute(t, db, `CREATE TABLE documents
		(id bigint PRIMARY KEY, body text NOT NULL, version bigint NOT NULL)`)
	execute(t, db, "INSERT INTO documents VALUES (1, '', 1)")
	ctx := testlock.Bulk(t)
	load := func() (version int64, body string) {
		row := db.QueryRowContext(ctx, "SELECT version, body FROM documents")
		require.NoError(t, row.Scan(&version, &body))
		return version, body
	}
	for range 5 {
		version, body := load()
		results := make([]error, 10)
		var people sync.WaitGroup
		for i := range results {
			people.Go(func() { results[i] = save(ctx, version, fmt.Sprintln(body, i)) })
		}
		people.Wait()
		for _, err := range results {
			if !errors.Is(err, errChanged) && assert.NoError(t, err) {
				accepted++
			}
		}
	}
	_, body := load()
	return accepted, strings.Count(body, "\n")
}

func TestNoAcceptedSaveVanishes(t *testing.T) {
	t.Parallel()
	pool, db := openPostgres(t)
	accepted, stored := editTogether(t, db, func(ctx context.Context, v int64, body string) error {
		return saveDocument(ctx, pool, 1, v, body)
	})
	require.Equal(t, 5, accepted)
	require.Equal(t, 5, stored)
}

// The statement is that of saveDocument, with the one change that the page names.
func TestNoAcceptedSaveVanishesOnMySQL(t *testing.T) {
	t.Parallel()
	statement := regexp.MustCompile("UPDATE documents [^`]+").FindString(read(t, "edit.go"))
	statement = regexp.MustCompile(`\$\d`).ReplaceAllString(statement, "?")
	db := openMySQLPage(t)
	accepted, stored := editTogether(t, db, func(ctx context.Context, v int64, body string) error {
		result, err := db.ExecContext(ctx, statement, body, 1, v)
		if err != nil {
			return err
		}
		rows, err := result.RowsAffected()
		if err == nil && rows == 0 {
			return errChanged
		}
		return err
	})
	require.Equal(t, 5, accepted)
	require.Equal(t, 5, stored)
}

func TestALockAloneLetsAcceptedSavesVanish(t *testing.T) {
	t.Parallel()
	pool, db := openPostgres(t)
	accepted, stored := editTogether(t, db, func(ctx context.Context, _ int64, body string) error {
		return pg.WithTxLock(ctx, pool, "documents/1", func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "UPDATE documents SET body = $1", body)
			return err
		})
	})
	require.Equal(t, 50, accepted)
	require.Equal(t, 5, stored)
}
