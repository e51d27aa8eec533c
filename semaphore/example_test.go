package semaphore_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/semaphore"
)

// Two callers get a slot each, and the third is refused.
func Example() {
	ctx := context.Background()
	locker, err := mem.New(mem.NewServer()) // or any other Locker
	if err != nil {
		log.Fatal(err)
	}
	slots := semaphore.New(locker, 2)

	for range 3 {
		slot, refusal := slots.TryAcquire(ctx, "geocoder") // Acquire would wait for a slot
		switch {
		case errors.Is(refusal, fencelock.ErrHeld):
			fmt.Println("all slots are taken")
		case refusal != nil:
			log.Fatal(refusal)
		default:
			fmt.Println("got a slot")
			defer slot.Release(ctx)
		}
	}
	// Output:
	// got a slot
	// got a slot
	// all slots are taken
}
