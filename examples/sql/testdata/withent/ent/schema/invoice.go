// Package schema is the input of ent's generator.
package schema

import (
	"entgo.io/ent"
	"entgo.io/ent/schema/field"
)

// Invoice is a row of the table invoices.
type Invoice struct{ ent.Schema }

// Fields returns the columns.
func (Invoice) Fields() []ent.Field { return []ent.Field{field.String("id"), field.Int64("total")} }
