package zk

import (
	"context"
	"fmt"
	"slices"
	"sync"

	gozk "github.com/go-zookeeper/zk"
)

// abandonedCalls keeps a transaction whose caller has given up from overwriting a later one.
//
// ZooKeeper runs the requests of a session in the order in which they were sent. But an abandoned
// call may not have sent its request yet, and the client does not tell when it has. So later calls
// for the name wait until it has returned. Concurrent calls have no order, and are still pipelined.
type abandonedCalls struct {
	mu sync.Mutex

	// running has a channel for each abandoned call, by name. It is closed when the call returns.
	running map[string][]chan struct{}
}

// multi calls client.Multi after the abandoned calls for name. It returns at once when ctx ends,
// and then keeps name and ops.
func (a *abandonedCalls) multi(ctx context.Context, client Client, name string, ops []any) ([]gozk.MultiResponse, error) {
	if err := a.wait(ctx, name); err != nil {
		return nil, err
	}
	var results []gozk.MultiResponse
	var err error
	done := make(chan struct{})
	go func() {
		results, err = client.Multi(ops...)
		a.finish(name, done)
	}()
	select {
	case <-done:
		return results, err
	case <-ctx.Done():
		a.abandon(name, done)
		return nil, ctx.Err()
	}
}

func (a *abandonedCalls) wait(ctx context.Context, name string) error {
	a.mu.Lock()
	earlier := slices.Clone(a.running[name])
	a.mu.Unlock()
	for _, done := range earlier {
		select {
		case <-done:
		case <-ctx.Done():
			return fmt.Errorf("waiting for the reply to an earlier, cancelled call: %w", ctx.Err())
		}
	}
	return ctx.Err()
}

func (a *abandonedCalls) abandon(name string, done chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	select {
	case <-done:
	default:
		a.running[name] = append(a.running[name], done)
	}
}

func (a *abandonedCalls) finish(name string, done chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	close(done)
	a.running[name] = slices.DeleteFunc(a.running[name], func(c chan struct{}) bool { return c == done })
	if len(a.running[name]) == 0 {
		delete(a.running, name)
	}
}
