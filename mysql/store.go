package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// state is what the table says about the tokens of a name.
type state struct {
	now    int64 // the server's clock
	exists bool
	token  int64           // the last token
	first  fencelock.Token // the first token of the last lock
	locker string          // the session that got the last tokens
}

// readCounter reads without waiting for anybody's row lock.
func (t tables) readCounter(ctx context.Context, r runner, v values) (s state, err error) {
	err = r.row(ctx, t.text(counterSQL, v), &s.now, &s.exists, &s.token, &s.first, &s.locker)
	return s, err
}

// errContended is returned if the row has changed between our statements each time.
var errContended = errors.New("each time we tried to update the row of this name, another process had changed it first; try again")

// issueTokens issues up to n tokens of a name.
func (t tables) issueTokens(ctx context.Context, r runner, v values) (g lease.Grant, err error) {
	issue := func(statement string) (done bool) {
		g.Since = time.Now()
		var result uint64
		if result, err = r.exec(ctx, t.text(statement, v)); err == nil && result != 0 {
			g.First, g.Last, err = blockOf(result)
		}
		return err != nil || result != 0
	}
	for range 5 {
		if issue(issueSQL) {
			return g, err
		}
		s, err := t.readCounter(ctx, r, v)
		if err == nil {
			err = sqlkit.CheckMin(v.min, s.token, s.now, maxToken)
		}
		if err != nil {
			return g, err
		}
		if !s.exists && issue(issueNewSQL) {
			return g, err
		}
	}
	return g, errContended
}

// blockOf returns the tokens that a statement has issued, see statements.go.
func blockOf(result uint64) (first, last fencelock.Token, err error) {
	last = fencelock.Token(result >> 12)
	if first = last - fencelock.Token(result%maxBlock); first < 1 {
		err = fmt.Errorf("mysql: unexpected LAST_INSERT_ID() %d; check that no trigger changes the tables of fencelock", result)
	}
	return first, last, err
}
