// Package testargs checks the promise that a caller may overwrite the arguments of a call as soon
// as it has returned. The checks are not part of locktest, because a backend outside this
// repository need not make that promise.
//
// A request that outlives its call reads an argument only for a moment. The race detector sees that
// more reliably than the assertions do.
package testargs

import (
	"context"
	"testing"
	"time"
	"unsafe"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

// Buffer lends memory to one call, as Fiber does to one request.
type Buffer struct{ lent [][]byte }

// Bytes returns a copy of s that Overwrite changes. s must not be empty.
func (b *Buffer) Bytes(s string) []byte {
	memory := []byte(s)
	b.lent = append(b.lent, memory)
	return memory
}

// String is like Bytes.
func (b *Buffer) String(s string) string { return unsafe.String(&b.Bytes(s)[0], len(s)) }

// Overwrite replaces the last byte of everything that b has lent with "z". So a name or a path
// turns into another valid one.
func (b *Buffer) Overwrite() {
	for _, memory := range b.lent {
		memory[len(memory)-1] = 'z'
	}
	b.lent = nil
}

// Overwritten returns what Overwrite makes of s.
func Overwritten(s string) string { return s[:len(s)-1] + "z" }

// interrupt lets call finish once. Then it repeats call with deadlines that are spread over the
// time which that has taken. It overwrites the buffer after each call.
func interrupt(t *testing.T, call func(context.Context, *Buffer)) {
	steps := 50
	if testing.Short() {
		steps = 4
	}
	var buf Buffer
	began := time.Now()
	call(testlock.Long(t), &buf)
	buf.Overwrite()
	step := time.Since(began) / time.Duration(steps)
	for i := range steps {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*step)
		call(ctx, &buf)
		buf.Overwrite()
		cancel()
	}
}
