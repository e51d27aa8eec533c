package mysql

import (
	"context"
	"errors"
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// maxToken is the greatest token. A statement returns its block in one number: the last token and, in
// the low bits, how many come before it. The clock reaches maxToken in the year 2112.
const maxToken = 1<<(64-lease.TokenBits) - 1

// state is what the table says about the tokens of a name.
type state struct {
	now    int64           // the server's clock
	token  int64           // the last token
	first  fencelock.Token // the first token of the last lock
	locker string          // the session that got the last tokens
}

// readCounter reads without waiting for anybody's row lock. In a transaction, it fixes the snapshot.
func (t tables) readCounter(ctx context.Context, r runner, v values) (s state, err error) {
	err = r.row(ctx, t.text(counterSQL, v), &s.now, &s.token, &s.first, &s.locker)
	return s, err
}

var errNoTokens = errors.New("the server did not return the new tokens in LAST_INSERT_ID(); " +
	"a trigger on the table of the locks hides them, so remove it")

// issueTokens issues up to n tokens of a name, in one statement.
func (t tables) issueTokens(ctx context.Context, r runner, v values) (lease.Grant, error) {
	res, err := r.exec(ctx, t.text(issueSQL, v))
	if err != nil {
		return lease.Grant{}, err
	}
	if res.value == 0 {
		return lease.Grant{}, t.whyNoTokens(ctx, r, v)
	}
	first, last, err := blockOf(res.value)
	return lease.Grant{First: first, Last: last, Since: res.sent}, err
}

// whyNoTokens returns the error for an issueSQL that has returned no tokens. It is never nil.
func (t tables) whyNoTokens(ctx context.Context, r runner, v values) error {
	s, err := t.readCounter(ctx, r, v)
	if err != nil {
		return err
	}
	if err = sqlkit.CheckMin(v.min, s.token, s.now, maxToken); err != nil {
		return err
	}
	return errNoTokens
}

// blockOf returns the tokens that a statement has issued.
func blockOf(value uint64) (first, last fencelock.Token, err error) {
	last = fencelock.Token(value / lease.MaxTokens)
	if first = last - fencelock.Token(value%lease.MaxTokens); first < 1 {
		return 0, 0, fmt.Errorf("mysql: unexpected LAST_INSERT_ID() %d; check that no trigger changes the tables of fencelock", value)
	}
	return first, last, nil
}
