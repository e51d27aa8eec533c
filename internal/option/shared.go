package option

import (
	"context"
	"slices"
)

// sharedKey is the key under which a ctx has its innermost [sharedNames].
type sharedKey struct{}

// sharedNames are the names of one WithLock or WithLocks with Shared. A search of the sections
// would take a step for each name, and so make the writes of a large WithLocks quadratic.
type sharedNames struct {
	sorted []string
	outer  *sharedNames
}

// WithShared returns a ctx for which [IsShared] also reports the names in sorted.
func WithShared(ctx context.Context, sorted []string) context.Context {
	outer, _ := ctx.Value(sharedKey{}).(*sharedNames)
	return context.WithValue(ctx, sharedKey{}, &sharedNames{sorted, outer})
}

// IsShared reports whether ctx comes from a WithLock or WithLocks that has locked name with Shared.
func IsShared(ctx context.Context, name string) bool {
	for s, _ := ctx.Value(sharedKey{}).(*sharedNames); s != nil; s = s.outer {
		if _, found := slices.BinarySearch(s.sorted, name); found {
			return true
		}
	}
	return false
}
