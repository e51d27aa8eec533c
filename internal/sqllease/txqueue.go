package sqllease

import (
	"context"
)

// TxQueueID stands for all waiting calls of WithTxLock in the queue. Without a place there, they
// would starve while leases follow each other. When it is first, the name stays free for [Reserve].
// The transaction that gets the lock removes it. If none comes, it is removed like any dead waiter.
const TxQueueID = "ffffffffffffffffffffffffffffffff"

// QueueTx reports whether key, which is prefix + name, has a lease. If so, it puts [TxQueueID] into
// the queue. Its statements commit by themselves, so a paused caller cannot block the renewals.
func (d *Driver) QueueTx(ctx context.Context, key string) (leased bool, err error) {
	a := Attempt{Key: key, Attempt: TxQueueID, QueueID: TxQueueID}
	row, err := d.read(ctx, a)
	if err != nil || row.Standing(a.Attempt) != Held {
		return false, err
	}
	if row.Place == 0 && row.Waiters < QueueSize {
		_, err = d.table.Enqueue(ctx, a)
	}
	return true, err
}
