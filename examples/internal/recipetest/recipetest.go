// Package recipetest checks that a recipe from the manual survives a paused holder.
//
// Holder A and the later holder B each read a number, add to it and write it back. A can be paused
// before any of its steps, so [Recipe.Check] runs every interleaving of their steps.
//
// [CheckFaults] is for recipes that take a function of the user.
package recipetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/fencelock/fencelock"
)

// ErrLostUpdate means that the stored number is not the result of the confirmed updates.
var ErrLostUpdate = errors.New("the value does not match the confirmed updates")

// Holder is what a holder of the lock remembers between its steps.
type Holder struct {
	ID     string // of the value
	Number int64  // the ID, for a store whose keys are numbers
	Token  fencelock.Token
	Read   int64 // set by the step that reads; 0 if the value is missing
	amount int64
}

// Sum returns the number that the holder must write.
func (h *Holder) Sum() int64 { return h.Read + h.amount }

// Step is one whole transaction or request. A holder stops at its first error.
type Step func(*Holder) error

// Recipe is a way to change a number under a lock.
type Recipe struct {
	Steps   []Step // an update is confirmed if all of them succeed
	Creates bool   // the steps also work for a value that is missing

	// Insert and Select reach the store without a fence.
	Insert func(ctx context.Context, id string, value int64) error
	Select func(ctx context.Context, id string) (int64, error)
}

// Check returns an error for each interleaving in which an update is lost or a step fails. The only
// failure that it allows is ErrStale for A, after B has begun.
func (r Recipe) Check(ctx context.Context) error {
	starts := []int64{100}
	if r.Creates {
		starts = append(starts, missing)
	}
	var errs []error
	for _, start := range starts {
		for _, order := range interleavings(len(r.Steps), len(r.Steps)) {
			if err := r.run(ctx, order, start); err != nil {
				errs = append(errs, fmt.Errorf("order %s, starting at %d: %w", order, start, err))
			}
		}
	}
	return errors.Join(errs...)
}

// missing is the start of a run in which the value does not exist.
const missing = 0

func (r Recipe) run(ctx context.Context, order string, start int64) error {
	number := rand.Int64()
	id := fmt.Sprint(number)
	if start != missing {
		if err := r.Insert(ctx, id, start); err != nil {
			return err
		}
	}
	holders := map[rune]*Holder{
		'A': {ID: id, Number: number, Token: 33, amount: 1},
		'B': {ID: id, Number: number, Token: 34, amount: 10},
	}
	done := map[rune]int{} // steps
	want, refused := start, false
	for _, who := range order {
		if who == 'A' && refused {
			continue
		}
		err := r.Steps[done[who]](holders[who])
		done[who]++
		switch {
		case who == 'A' && done['B'] > 0 && errors.Is(err, fencelock.ErrStale):
			refused = true
		case err != nil:
			return fmt.Errorf("step %d of %c: %w", done[who], who, err)
		case done[who] == len(r.Steps):
			want += holders[who].amount
		}
	}
	got, err := r.Select(ctx, id)
	if err != nil {
		return err
	}
	if got != want {
		return fmt.Errorf("%w: got %d, want %d", ErrLostUpdate, got, want)
	}
	return nil
}

// interleavings returns all orders of a steps of A and b steps of B, such as "ABAB".
func interleavings(a, b int) (orders []string) {
	if a == 0 || b == 0 {
		return []string{strings.Repeat("A", a) + strings.Repeat("B", b)}
	}
	for _, rest := range interleavings(a-1, b) {
		orders = append(orders, "A"+rest)
	}
	for _, rest := range interleavings(a, b-1) {
		orders = append(orders, "B"+rest)
	}
	return orders
}
