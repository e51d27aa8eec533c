package mysql_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mysql"
)

// The server answers all the time. The call only waits until another lock gives up its connection.
func TestTheWaitForASessionIsNotTakenForSilence(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const ttl = 10 * time.Second
	db := dial(t, database(t).DSN())
	l := open(t, mysql.NewAdvisory, db, fencelock.TTL(ttl), fencelock.Prefix(t.Name()))
	db.SetMaxOpenConns(2)
	first := acquire(t, l, "first")
	released := make(chan error, 1)
	time.AfterFunc(lease.AnswerLimit(ttl)+time.Second, func() { released <- first.Release(t.Context()) })
	testlock.Release(t, testlock.Try(t, l, "second"))
	assert.NoError(t, <-released)
}
