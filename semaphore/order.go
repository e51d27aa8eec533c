package semaphore

import (
	"iter"
	"math/bits"
	"math/rand/v2"
)

// order is a random permutation of n slots in constant space. It begins at first, and advances by
// step, modulo n. step is coprime to n, so n steps visit each slot once. A step of 1 would do that,
// too, but taken slots would form clusters, as in linear probing.
type order struct{ n, first, step int }

func newOrder(n int) order {
	step := 1 + rand.IntN(n)
	for gcd(step, n) != 1 { // ends at 1 at the latest
		step--
	}
	return order{n: n, first: rand.IntN(n), step: step}
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// at returns the slot with the index i.
func (o order) at(i int) int {
	hi, lo := bits.Mul64(uint64(i), uint64(o.step)) // the product can exceed 64 bits
	return int((bits.Rem64(hi, lo, uint64(o.n)) + uint64(o.first)) % uint64(o.n))
}

// span yields the slots with the indexes in [from, to).
func (o order) span(from, to int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := from; i < to; i++ {
			if !yield(o.at(i)) {
				return
			}
		}
	}
}

// batch yields the size slots that a round of polling checks, after done slots in earlier rounds. The
// rounds cycle through the slots with the indexes in [from, n).
func (o order) batch(from, size, done int) iter.Seq[int] {
	return func(yield func(int) bool) {
		n := o.n - from
		for i := range min(size, n) {
			if !yield(o.at(from + (done+i)%n)) {
				return
			}
		}
	}
}
