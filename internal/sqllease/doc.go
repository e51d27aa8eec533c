// Package sqllease is what pg.NewLease and mysql.NewLease have in common: a lease that is stored in a row of a table. A
// [Driver] contains the rules. It asks a [Table], which sends the statements of one database.
//
// # The row
//
// Each name has one row. It says which attempt has the lock and until when, by the server's clock. It also has the
// counter from which all tokens of the name come, so the row stays when the lock is released. [Row.Standing] says what a
// row means for an attempt. A lock is taken, renewed and released in one statement that checks the same
// conditions and commits by itself. If the statement changes nothing, the row is read to find out why.
//
// # The queue
//
// An attempt that has to wait enters the queue, which is part of the row:
//
//	release ──► the lock is reserved for the first in the queue ──► it takes the lock, and leaves the queue
//	               │
//	               └── it does not come within 100 ms ──► the second may take the lock,
//	                                                      and each further one 5 ms later
//
// An attempt from the queue that takes the lock out of turn removes all before it, because they have probably died. An attempt
// that is not in the queue removes only the first. If one of those is alive, it notices that and queues again. So waiting processes are served in order, one at a time, and those that have
// died delay the others only once.
//
// The server enforces only the 100 ms. The further delay is up to the waiters, and keeps a slow
// server from getting a Take from all of them at once. The queue has room for [QueueSize] attempts.
// Others wait outside, in no order, and only read the row until there is room.
//
// A release could also make the first in the queue the holder, which would save it a statement. On PostgreSQL, twenty processes
// that compete for one lock all the time would then get it about 1.6 times as often. There are two reasons against it:
//
//   - The release would have to wait for the disk. While a transaction with a NOTIFY does that, no other one on the whole server
//     can commit a NOTIFY. So all contended locks together would be handed over no faster than the disk can confirm single writes.
//   - If the first in the queue has died, the others would have to wait until its lease expires.
//
// Some databases can notify the first in the queue. Notifications may get lost, so a waiter also looks at the row now and
// then. Without notifications, it looks the more often the closer it is to the front.
//
// # The server's clock
//
// Only the clock of the server counts, because those of the clients may differ. If it is set back by an hour, a lease
// seems to have more time left than its TTL. The first process that notices it shortens the lease to its TTL. That is safe, because
// the holder counts from a moment that lies before. So the lock of a dead holder is free a TTL later, and not an hour.
package sqllease
