// Command prices is the service that docs/guide.md builds. It copies a supplier's price into
// PostgreSQL, with a lock in Redis and a fence in the database. Run as many replicas as you like.
//
// The page shows main.go and main_test.go in full, so change it together with them.
package main
