// Package adapters has the code that docs/adapters.md links to. Copy what you need.
package adapters
