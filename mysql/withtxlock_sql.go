package mysql

// The statements of WithTxLock. See statement for the placeholders and the conventions. None of
// them reads a snapshot.

const (
	// openTablesSQL waits until the transaction may write to the tables, and locks no row. It comes
	// before tryRowSQL, to which MariaDB gives the same error for a locked table as for a locked row.
	openTablesSQL statement = `SELECT 1 FROM $rows, $locks WHERE FALSE LIMIT 1 FOR UPDATE`

	// tryRowSQL locks the row of a name if it exists, and fails at once if somebody else has it.
	tryRowSQL statement = `SELECT 1 FROM $rows WHERE lock_key = $key LIMIT 1 FOR UPDATE NOWAIT`

	// tryFenceSQL is tryRowSQL for the fence record.
	tryFenceSQL statement = `SELECT 1 FROM $fences WHERE lock_key = $key LIMIT 1 FOR UPDATE NOWAIT`

	// chainSQL commits, and begins a transaction with the same isolation level.
	chainSQL statement = `COMMIT AND CHAIN NO RELEASE`

	// lockCounterSQL locks the counter, and leaves the queue of the leases. It issues a token only
	// if no Locker has ever had the name.
	lockCounterSQL statement = upsertCounter + `
 queue = ` + withoutQueueID + `,
 token = IF(` + neverHadLocker + ` AND $mayissue,
  ` + advanceCounter + `, ` + keepCounter + `)`

	// outdateTokensSQL protects us from a job of WithFence whose lock is on another backend. It locks
	// the row of the fence, and raises it above every token that it has admitted. A row that has
	// admitted no token stays at 0, which is the same as no row, so Prune may delete it.
	outdateTokensSQL statement = `INSERT INTO $fences (lock_key, name) VALUES ($key, $name)
ON DUPLICATE KEY UPDATE admissions = admissions + SIGN(claimed), claimed = claimed + SIGN(claimed)`

	// upsertCounter begins a statement that issues a token if the name has no counter.
	upsertCounter = `INSERT INTO $locks (lock_key, name, expires_at, token)
VALUES ($key, $name, ` + clock + `, ` + startCounter + `)
ON DUPLICATE KEY UPDATE`

	neverHadLocker = `lease_token = 0 AND owner IS NULL AND locker IS NULL`

	isLeasedSQL statement = `SELECT owner IS NOT NULL AND expires_at > ` + clock + `
FROM $locks WHERE lock_key = $key LIMIT 1 FOR UPDATE`
)
