package mysql

// The statements about a name's counter of tokens. See statement for the placeholders and the
// conventions.

const (
	// firstToken and lastToken are the block that is issued from the counter, the column token. A
	// block consists of microseconds that have passed. A new counter issues only startToken.
	firstToken = `(GREATEST(token, $min, ` + clock + ` - IF(token = 0, 1, $n)) + 1)`
	lastToken  = `(GREATEST(token, $min, ` + clock + ` - 1) + 1)`
	startToken = `(GREATEST($min, ` + clock + ` - 1) + 1)`

	// These are values for the column token. They also make the block, or 0, the result of the
	// statement; see blockOf. The server evaluates the VALUES of an upsert even if the row exists,
	// so keepCounter has to take back the result of startCounter.
	startCounter   = `LAST_INSERT_ID(IF($maystart, ` + startToken + ` << $bits, 0)) >> $bits`
	advanceCounter = `LAST_INSERT_ID(` + lastToken + ` << $bits | ` + lastToken + ` - ` + firstToken + `) >> $bits`
	keepCounter    = `token + LAST_INSERT_ID(0)`

	// issueSQL issues a block of tokens, for the session $locker or, if that is NULL, for somebody
	// else. It is an upsert, because an UPDATE that finds no row locks the gap where the row would
	// be. That blocks other new names, and two who then insert a row deadlock.
	issueSQL statement = `INSERT INTO $locks
 (lock_key, name, expires_at, locker, locker_holder, first_token, token)
VALUES ($key, $name, ` + clock + `, $locker, $holder, IF($maystart, ` + startToken + `, 0), ` + startCounter + `)
ON DUPLICATE KEY UPDATE
 locker = IF(` + forSession + `, $locker, locker),
 locker_holder = IF(` + forSession + `, $holder, locker_holder),
 first_token = IF(` + forSession + `, ` + firstToken + `, first_token),
 token = IF($mayissue, ` + advanceCounter + `, ` + keepCounter + `)`

	forSession = `$locker IS NOT NULL AND $mayissue`

	// counterSQL returns the clock, the counter, and the session that got tokens last with the
	// first of those. It returns zeros if there is no row.
	counterSQL statement = `SELECT ` + clock + `, COALESCE(token, 0), COALESCE(first_token, 0),
 COALESCE(locker, ` + empty + `)
FROM (SELECT 1 AS one) AS one LEFT JOIN $locks ON lock_key = $key LIMIT 1`

	// swapSQL changes the counter from $min to $token.
	swapSQL statement = `UPDATE $locks SET token = $token WHERE lock_key = $key AND token = $min`

	// swapZeroSQL is swapSQL for a counter that is 0 or missing. Its result is $token if it has
	// changed the counter.
	swapZeroSQL statement = `INSERT INTO $locks (lock_key, name, token, expires_at)
VALUES ($key, $name, LAST_INSERT_ID($token), ` + clock + `)
ON DUPLICATE KEY UPDATE token = IF(token = 0, LAST_INSERT_ID($token), ` + keepCounter + `)`
)
