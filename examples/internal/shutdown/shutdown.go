// Package shutdown closes the Lockers of the examples.
package shutdown

import (
	"context"
	"time"
)

// Close closes a Locker, and waits for its releases for at most five seconds. Without a deadline,
// Close keeps trying for a long time if the server is gone. Call it after the work has returned,
// and before you close the client.
func Close(locker interface{ Close(context.Context) error }) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return locker.Close(ctx)
}
