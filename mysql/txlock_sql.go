package mysql

// The statements with which TxLock notices a snapshot from before the last holder's commit. See
// statement for the placeholders and the conventions.
//
// Every holder changes the counter of its name. A transaction sees its own writes, so TxLock has to
// compare the counter with the snapshot before it changes that row.

const (
	// enterCounterSQL locks the counter without changing it. If there is none, the name has had no
	// holder, and it creates one and issues a token.
	enterCounterSQL statement = upsertCounter + ` token = ` + keepCounter

	// issueIfCurrentSQL is enterCounterSQL on MySQL, which skips both comments. MariaDB itself
	// refuses a row that has changed since the snapshot, and needs no snapshot for that. So there
	// the statement also issues a token if no Locker has ever had the name.
	issueIfCurrentSQL statement = `/*M!100618 SET STATEMENT innodb_snapshot_isolation = ON FOR */ ` +
		upsertCounter + ` token = IF(FALSE /*M!100618 OR TRUE */ AND ` + neverHadLocker + ` AND $mayissue,
  ` + advanceCounter + `, ` + keepCounter + `)`

	// isCurrentSQL returns whether the snapshot has the newest counter, and takes the snapshot if
	// there is none. FOR UPDATE does not apply to a subquery, so that one reads the snapshot.
	isCurrentSQL statement = `SELECT token <=> (SELECT token FROM $locks AS seen WHERE lock_key = $key LIMIT 1)
FROM $locks WHERE lock_key = $key LIMIT 1 FOR UPDATE`
)
