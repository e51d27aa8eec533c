package mysql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"io"
	"testing"

	gomysql "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
)

// signedError is the error of a driver whose numbers have another type.
type signedError struct{ Number int }

func (signedError) Error() string { return "refused" }

func TestOnlyListedErrorsProveThatNothingWasCommitted(t *testing.T) {
	for _, unsent := range []error{sql.ErrTxDone, driver.ErrBadConn, context.Canceled, context.DeadlineExceeded} {
		assert.True(t, notCommitted(unsent), unsent)
		assert.False(t, notCommitted(fmt.Errorf("read: %w", unsent)), "%v, while we waited for the reply", unsent)
	}
	for _, refusal := range []error{&gomysql.MySQLError{Number: errDeadlock}, signedError{errDeadlock}} {
		assert.True(t, notCommitted(refusal), refusal)
	}
	for _, unknown := range []error{io.EOF, gomysql.ErrInvalidConn, &gomysql.MySQLError{Number: errGroupRefused}} {
		assert.False(t, notCommitted(unknown), unknown)
	}
}
