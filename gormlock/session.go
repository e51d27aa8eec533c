package gormlock

import (
	"context"
	"database/sql"
	"reflect"

	"gorm.io/gorm"
)

// adapt turns fn into a function for package pgsql or mysql, which refuse nil.
func adapt(ctx context.Context, db *gorm.DB, fn func(*gorm.DB) error) func(*sql.Tx) error {
	if fn == nil {
		return nil
	}
	return func(tx *sql.Tx) error {
		// Clauses gives the conditions with which a query of db would start, such as a tenant's.
		// WithContext alone would bring back those that Session(NewDB) has dropped.
		session := db.Clauses().WithContext(ctx)
		session.Statement.ConnPool = tx // as gorm.DB.Begin does
		if err := fn(session); err != nil {
			return err
		}
		return session.Error // after a failed RollbackTo, GORM has skipped all later statements
	}
}

// withValuesOf returns ctx with the values of the handle's context that ctx lacks. A plugin, or a
// hook of the driver, may read the tenant from there. If the handle has nothing to add, ctx keeps
// its type, which some hooks assert.
func withValuesOf(ctx, handle context.Context) context.Context {
	if handle == context.Background() || reflect.ValueOf(handle).Comparable() && handle == ctx {
		return ctx
	}
	return merged{Context: ctx, fallback: context.WithoutCancel(handle)}
}

// merged is a context that asks fallback for the values that it lacks.
type merged struct {
	context.Context                 //nolint:containedctx // it is a context
	fallback        context.Context //nolint:containedctx // only for its values
}

func (m merged) Value(key any) any {
	if value := m.Context.Value(key); value != nil {
		return value
	}
	return m.fallback.Value(key)
}
