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
// Schemas do not separate session locks or [TxLock]: advisory locks belong to the whole database.
// Use fencelock.Prefix to keep such users, for example staging and production, from blocking each
// other.
func Schema(name string) fencelock.Option { return pgstore.Schema(name) }

// TablePrefix begins the names of the tables; the default is "fencelock_". Like [Schema], it does
// not separate session locks or [TxLock].
func TablePrefix(p string) fencelock.Option { return pgstore.TablePrefix(p) }
