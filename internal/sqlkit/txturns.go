package sqlkit

import "context"

// TxTurns gives one call of WithTxLocks its turns.
type TxTurns struct {
	key      turnKey // without row and purpose
	prefix   string
	maxConns int
}

// NewTxTurns is like [AwaitTurn], but takes the table of the locks, and the prefix of their names.
func NewTxTurns[Pool any](pool *Pool, maxConns int, table, prefix string) TxTurns {
	return TxTurns{turnKey{pool: pool, table: table}, prefix, maxConns}
}

// await takes a turn for each name, because any of them may be the busy one. That cannot deadlock:
// all calls take them in the same order, and before they have a connection or a lock.
func (t TxTurns) await(ctx context.Context, names TxNames, p purpose) (TurnSet, error) {
	set := make(TurnSet, 0, len(names))
	for _, name := range names {
		turn, err := awaitTurn(ctx, t.keyFor(name, p), t.maxConns)
		if err != nil {
			set.leave()
			return nil, err
		}
		set = append(set, turn)
	}
	return set, nil
}

// firstHeld returns the first name whose lock a call on the pool has, or "". That call may belong
// to another tenant, so this is no substitute for asking the server.
func (t TxTurns) firstHeld(names TxNames) string {
	admitted.Lock()
	defer admitted.Unlock()
	for _, name := range names {
		if admitted.last[t.keyFor(name, toWait)] != nil || admitted.last[t.keyFor(name, toTry)] != nil {
			return name
		}
	}
	return ""
}

func (t TxTurns) keyFor(name string, p purpose) turnKey {
	t.key.row, t.key.purpose = KeyOf(t.prefix+name), p
	return t.key
}

// TurnSet has a [Turn] for each name of a call.
type TurnSet []*Turn

// KeepUntil calls [Turn.KeepUntil] for each name.
func (set TurnSet) KeepUntil(done <-chan struct{}) {
	for _, turn := range set {
		turn.KeepUntil(done)
	}
}

func (set TurnSet) markAdmitted() {
	for _, turn := range set {
		turn.Admitted()
	}
}

func (set TurnSet) leave() {
	for _, turn := range set {
		turn.Leave()
	}
}
