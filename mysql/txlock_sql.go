package mysql

// The statements with which TxLock notices a snapshot from before the last holder's commit. See
// statement for the placeholders and the conventions.
//
// Every holder changes the counter of its name. A transaction sees its own writes, so TxLock has to
// compare the counter with the snapshot before it changes that row. MariaDB could do that itself,
// under SET STATEMENT innodb_snapshot_isolation. But that can leave the session with another value.

const (
	// enterCounterSQL locks the counter without changing it. If there is none, the name has had no
	// holder, and it creates one and issues a token.
	enterCounterSQL statement = upsertCounter + ` token = ` + keepCounter

	// isCurrentSQL returns whether the snapshot has the newest counter, and takes the snapshot if
	// there is none. FOR UPDATE does not apply to a subquery, so that one reads the snapshot.
	isCurrentSQL statement = `SELECT token <=> (SELECT token FROM $locks AS seen WHERE lock_key = $key LIMIT 1)
FROM $locks WHERE lock_key = $key LIMIT 1 FOR UPDATE`
)
