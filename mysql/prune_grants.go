package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// requirePruneGrants runs each DELETE of Prune for a key that no name has. Otherwise a missing grant
// would show only once a name is a week old.
func (t tables) requirePruneGrants(ctx context.Context, p *pool, set option.Set) error {
	var lacking []string
	var denied error
	for _, d := range []struct {
		suffix string
		text   statement
	}{{"locks", deleteOldSQL}, {"rows", deleteRowsSQL}, {"fences", deleteUnusedFencesSQL}} {
		_, err := p.exec(ctx, t.text(d.text, values{keys: []sqlkit.Key{{}}}))
		switch {
		case isDenied(err):
			lacking, denied = append(lacking, d.suffix), err
		case err != nil:
			return err
		}
	}
	if denied == nil {
		return nil
	}
	current, account, err := readLogin(ctx, p.db)
	if err != nil {
		return errors.Join(denied, err)
	}
	named, prefix := splitTablePrefix(set)
	var grants string
	for _, suffix := range lacking {
		table := quoteName(cmp.Or(named, current)) + "." + quoteName(prefix+suffix)
		grants += " GRANT SELECT, DELETE ON " + table + " TO " + account + ";"
	}
	return fmt.Errorf("%w; as an administrator, run%s", denied, grants)
}
