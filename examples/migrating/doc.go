// Package migrating contains the code that docs/migrating.md links to. For each library but pglock,
// it has the old call and the new one, and tests run them against each other. rollout.go takes both
// locks.
package migrating
