// Package cas makes fenced locks from any store with compare-and-swap. Packages kube and s3 are
// built on it. To add a backend, implement the two methods of [Store], pass it to [New], and run
// package locktest with Unfair set. The example is a complete store.
//
// # What these locks promise
//
// The promises of package fencelock hold, with these differences:
//
//   - The first use of a name waits for about two seconds, even in TryAcquire. A context or a Wait
//     that ends sooner fails. The next call of that Locker does not start over. One in a new
//     process does if it has [LocalExpiry], or if the store gives no [Snapshot.Written].
//   - One holder at a time also requires that the clocks of the store's servers agree within a
//     second; but see [LocalExpiry].
//   - Tokens are microseconds of the store's clock. They can fall only if a record is lost while
//     its last token is ahead of that clock: because the clock went back, after MinToken, or
//     above about 3,900 grants a second on one name.
//   - A [fencelock.MinHold] can last up to four seconds too long, because the store's clock is
//     coarse. Keep it at least 7 s below the period of a job, or runs are skipped. That gap also
//     allows for the first use of the name, and for requests that take up to 100 ms each.
//   - One small record stays for each name, and Release rewrites it instead of deleting it.
//   - There is no queue and no fairness. Waiters poll, by default with Backoff(100ms, 2s).
//   - An attempt ends if it takes longer than the TTL, but at least 10 s. If the client of the store
//     queues requests, as a rate limiter does, that wait counts. So in a burst, TryAcquire can fail
//     although the store answers. Acquire tries again.
//   - Shared is refused. Status does not know Since and Waiters, and its For is an upper bound.
//     List is not supported.
//
// An uncontended lock on a known name costs one Get and two Puts. A renewal costs one Put.
//
// # How it works
//
// Every write replaces the version that its writer has seen, and no version comes back:
//
//	missing ──create──▶ new ──2 s, grant──▶ held ──release, Break──▶ free
//	                                        │ ▲ ▲                      │
//	           renew; grant after the TTL ──┴─┘ └─────────grant────────┘
//
// A new record is free, so a create that arrives late is harmless. It is granted only after two
// seconds, because a deleted predecessor may have issued tokens in the same second of the store's
// clock.
//
// The store expires nothing. A contender replaces a held version when one of two lower bounds of
// its age has reached the TTL: how long this process has known the version, by its monotonic clock,
// or Now - Written - 2 s, by the store's clock. One second is for rounding, and one for differences
// between servers. The second bound lets a single TryAcquire follow a holder that has crashed. No
// client's wall clock counts.
//
// A conflict never means by itself that a lock is held or lost, because a client that repeats a
// write meets its own first one. So the Locker reads after every conflict. To undo a granting write
// that may still be on its way, it replaces the version on which that write depends.
package cas
