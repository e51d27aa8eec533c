package sqlkit

import (
	"context"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/keylimit"
)

// turns limits the calls of WithFence that take a connection. The row of a fence runs them one at
// a time anyway, and if all of them waited there, no connection would be left to renew their lock.
// One call runs, and a second one waits on the server, so that the row is never unused.
var turns = keylimit.Limiter[turnKey]{Limit: 2, Patience: DefaultIdleTimeout}

type turnKey struct {
	pool  any // a pointer, so it is comparable
	table string
	row   Key
	token fencelock.Token // a later holder must not wait for the backlog of an earlier one
}

// AwaitTurn waits until a call of WithFence may take a connection of pool. It fails only if ctx
// ends. The caller must call leave when it has given the connection back.
//
// table is the quoted name of the table of the fences, and is kept. key is prefix + name.
func AwaitTurn[Pool any](ctx context.Context, pool *Pool, table, key string, t fencelock.Token) (leave func(), err error) {
	return turns.Enter(ctx, turnKey{pool, table, KeyOf(key), t})
}
