package etcd

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
)

// orphan is a lease that its session may not have revoked, because the client's ctx has ended. If
// that was the Context of its Config, requests still work. The lease stays until Close all the
// same, because its holders may be finishing their work. Orphans cannot pile up, since no session
// begins after that ctx has ended.
type orphan struct {
	id     int64
	expiry time.Time
}

// close revokes all leases. Attempts that are still under way can neither use them nor get new ones.
func (d *driver) close(ctx context.Context) error {
	d.mu.Lock()
	if !d.closed {
		d.closed = true
		go d.revokeOrphans(slices.Clone(d.sessions))
	}
	d.mu.Unlock()
	if err := d.endSessions(ctx, true); err != nil {
		return err
	}
	d.mu.Lock()
	orphans := len(d.orphans)
	d.mu.Unlock()
	if orphans == 0 { // each session has revoked its own lease
		return nil
	}
	return waitForRevoke(ctx, d.orphansDone)
}

// waitForRevoke waits until done is closed or ctx ends.
func waitForRevoke(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
	case <-ctx.Done():
	}
	select {
	case <-done: // even if ctx has ended, too
		return nil
	default:
		return fmt.Errorf("etcd: the lease is still being revoked in the background: %w", ctx.Err())
	}
}

// revokeOrphans first waits for the last sessions, each of which may leave an orphan. It returns
// when all orphans have been revoked or must have expired, or when the client is closed.
func (d *driver) revokeOrphans(last []*session) {
	defer close(d.orphansDone)
	for _, s := range last {
		<-s.closed
	}
	d.mu.Lock()
	orphans := d.orphans
	d.mu.Unlock()
	conn := d.client.ActiveConnection()
	if len(orphans) == 0 || conn.GetState() == connectivity.Shutdown {
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(d.client.Ctx()))
	defer cancel()
	go func() { // ends with ctx at the latest
		waitForShutdown(ctx, conn)
		cancel() // a closed client would retry each request until its timeout, and log each try
	}()
	var revokes sync.WaitGroup
	for _, o := range orphans {
		revokes.Go(func() { d.revoke(ctx, o.id, o.expiry) })
	}
	revokes.Wait()
}

// waitForShutdown returns when conn is closed or ctx ends.
func waitForShutdown(ctx context.Context, conn *grpc.ClientConn) {
	state := conn.GetState()
	for state != connectivity.Shutdown && conn.WaitForStateChange(ctx, state) {
		state = conn.GetState()
	}
}
