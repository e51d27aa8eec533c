package pgstore

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/checkup"
)

// Otherwise Check would report "ok" for something that it has not seen.
func TestAFailedQueryOfCheckIsNoAnswer(t *testing.T) {
	tables := scriptedTables(t)
	rows := map[string][]scriptedRow{
		tables.SQL(countUnused): {{int64(0), int64(0)}},
		tables.SQL(hasStandby):  {{false}},
		// A driver that prepares its statements, behind a pooler that keeps track of them.
		describeSending: {{int64(1), false, true}},
	}
	direct := SetUp{Pooler: func(context.Context) (Pooling, error) { return NoPooler, nil }}
	for name, q := range map[string]struct {
		ask     func(*checker, context.Context) (checkup.Answer, error)
		setUp   SetUp
		queries int
	}{
		"prune":              {ask: (*checker).prune, queries: 1},
		"data API":           {ask: (*checker).dataAPI, queries: len(allTables)},
		"row security":       {ask: (*checker).rowSecurity, queries: len(allTables)},
		"pooler of a driver": {ask: (*checker).pooler, queries: 2},
		"standby of Pgpool":  {ask: (*checker).pooler, setUp: direct, queries: 1},
	} {
		t.Run(name, func(t *testing.T) {
			ask := func(failAt int) error {
				db := NewDB(scriptedPool{conn: &scriptedConn{rows: rows, failAt: failAt}}, tables)
				_, err := q.ask(&checker{SetUp: q.setUp, db: db}, t.Context())
				return err
			}
			require.NoError(t, ask(0))
			for n := 1; n <= q.queries; n++ {
				require.ErrorIs(t, ask(n), errNoReply, "query %d", n)
			}
		})
	}
}

func TestAFailedSearchForAPoolerIsNoAnswer(t *testing.T) {
	tables := scriptedTables(t)
	conn := &scriptedConn{rows: map[string][]scriptedRow{tables.SQL(hasStandby): {{false}}}}
	c := &checker{db: NewDB(scriptedPool{conn: conn}, tables)}
	c.Pooler = func(context.Context) (Pooling, error) { return NoPooler, errNoReply }
	_, err := c.pooler(t.Context())
	require.ErrorIs(t, err, errNoReply)
}

func TestAPoolerIsNotJudgedWithoutAConnectionToAskForPgpool(t *testing.T) {
	c := &checker{db: NewDB(scriptedPool{err: errNoReply}, scriptedTables(t))}
	c.Pooler = func(context.Context) (Pooling, error) { return SuitablePooler, nil }
	_, err := c.pooler(t.Context())
	require.ErrorIs(t, err, errNoReply)
}
