package sql

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgxpool"
)

var errChanged = errors.New("the document has changed or is gone; load it again")

// saveDocument stores body, unless the document has changed since its editor has loaded the version
// loaded. It needs this table:
//
//	CREATE TABLE documents (id bigint PRIMARY KEY, body text NOT NULL, version bigint NOT NULL)
func saveDocument(ctx context.Context, pool *pgxpool.Pool,
	id, loaded int64, body string) error {
	const save = `UPDATE documents SET body = $1, version = version + 1
		WHERE id = $2 AND version = $3`
	result, err := pool.Exec(ctx, save, body, id, loaded)
	if err == nil && result.RowsAffected() == 0 {
		return errChanged
	}
	return err
}
