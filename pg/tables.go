package pg

import (
	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/pgstore"
)

// Schema is the schema of the tables. It must exist.
//
// The default is the first schema on the search_path that has them. If the pool sets the search_path
// in PrepareConn, each acquisition uses the schema that its ctx leads to, and keeps it until the
// release. That costs one more statement. So each tenant has its own leases and fences, and a lock for
// all tenants needs Schema. So does a pool whose connections get different search paths in any other
// way: without Schema, two processes could use different tables and both hold one name.
//
// The PrepareConn hook must accept a ctx without a tenant, such as that of a renewal. The
// connections of session locks run only AfterConnect, and not PrepareConn.
//
// Without Schema, fences, [WithTxLock] and TxLock use the search path of their transaction.
//
// Stop all processes before you create the tables in an earlier schema of the search_path.
// Otherwise open connections can keep the old tables while new connections use the new ones, and a
// fence can admit a stale token. A new tenant needs no stop if you create its tables before you
// serve it.
//
// Schemas do not separate session locks, WithTxLock or [TxLock]: advisory locks belong to the whole
// database. Use fencelock.Prefix to keep such users, for example tenants, or staging and
// production, from blocking each other.
func Schema(name string) fencelock.Option { return pgstore.Schema(name) }

// TablePrefix begins the names of the tables; the default is "fencelock_". Like [Schema], it does
// not separate session locks or [TxLock].
func TablePrefix(p string) fencelock.Option { return pgstore.TablePrefix(p) }
