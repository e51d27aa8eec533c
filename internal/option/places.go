package option

import "fmt"

// places says, for each option of a backend, which calls accept it. A test verifies that it lacks no
// option, and that these calls exist.
var places = map[string]string{
	"cas.LocalExpiry": "cas.New, kube.New and s3.New",

	"migrate.Report": "pg.Migrate and mysql.Migrate",

	"mysql.IdleTimeout": "mysql.WithTxLock, mysql.WithFence and their plurals",
	"mysql.Isolation":   "mysql.WithTxLock, mysql.WithFence, their plurals, mysql.TxLock and mysql.NewFence",
	"mysql.PoolSize":    "mysql.OpenLease",
	"mysql.Strict":      "mysql.WithFence and mysql.WithFences",
	"mysql.TablePrefix": "the functions of package mysql, such as mysql.OpenLease and mysql.WithFence",

	// Package pgsql has the same options as pg, except for Isolation.
	"pg.IdleTimeout":  "pg.WithTxLock, pg.WithFence, their plurals, and the same calls of pgsql",
	"pg.Isolation":    "pg.WithTxLock, pg.WithFence and their plurals",
	"pg.PoolSize":     "pg.OpenLease and pgsql.OpenLease",
	"pg.Schema":       "the functions of packages pg and pgsql, such as pg.OpenLease and pg.WithFence",
	"pg.Strict":       "pg.WithFence, pg.WithFences, and the same calls of pgsql",
	"pg.TablePrefix":  "the functions of packages pg and pgsql, such as pg.OpenLease and pg.WithFence",
	"pgsql.Isolation": "pgsql.WithTxLock, pgsql.WithFence and their plurals",

	"redis.MinReplicas":     "redis.New",
	"redis.Prunable":        "redis.NewFence",
	"redis.RequireHashTags": "redis.NewFence",
	"redis.Retention":       "redis.New and redis.NewTokens",

	"redlock.NodeTimeout": "redlock.New",
	"redlock.Tokens":      "redlock.New",

	"zk.ACL":    "zk.New, zk.NewFence and zk.NewTokens",
	"zk.Auth":   "zk.New",
	"zk.Dialer": "zk.New",
}

// Misplaced implements [Key].
func (k Of[T]) Misplaced() error {
	return fmt.Errorf("option %s is not allowed here: it is for %s", k, places[string(k)])
}
