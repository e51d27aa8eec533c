package pgstore

import "errors"

// outdateTokens protects a transaction lock from a job of WithFence whose lock is on another
// backend. It locks the row of the fence, so the two transactions run one after the other. And it
// raises the row above every token that it has admitted, so a job that has read before us cannot
// write after us. A row that has admitted no token stays at 0, which is the same as no row, so
// Prune may delete it.
//
// Even a row that stays at 0 needs a new version. That is how [admitStep.readmit], and a WithFence
// under REPEATABLE READ, notice our commit.
//
// It follows a CTE named counter, which has locked the counter of the name. It skips a name that a
// Locker has had, because the caller then admits a token of its own.
//
// $1 key, $2 label
const outdateTokens Statement = `
INSERT INTO fencelock_fences AS f (key, name, claimed, written)
SELECT $1::bytea, $2::text, 0, 0 FROM counter WHERE NOT had_locker
ON CONFLICT (key) DO UPDATE SET claimed = f.claimed + (f.claimed > 0)::int`

var errNotOutdated = errors.New("the server has skipped the write to the fence of the name; " +
	"look for a trigger, rule or policy on the table of the fences")
