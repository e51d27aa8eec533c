package etcd

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

// attemptState says what an attempt has on the server. The package comment has a diagram.
type attemptState int

const (
	entering attemptState = iota // we have asked the server to create the key
	waiting                      // the key exists, and older keys are before it
	holding                      // the key exists, and it was the oldest when we last looked
	keeping                      // we have asked the server to keep the key for the option MinHold, see keep.go
	removing                     // we have asked the server to delete the key
)

// attempt is one request for a lock. One goroutine at a time works on it: first the one that acquires the lock, and later
// the one that releases it. Renew and Idle may read it at the same time.
type attempt struct {
	request lease.Request
	session *session
	slot    string // see slotName
	key     string // in the queue of the lock
	value   string // of the key: the id of the attempt, a space, and the text of the option Holder

	state       attemptState     // only changed by setState, with driver.mu locked, because Idle reads it
	revision    int64            // in which the key was created
	predecessor *mvccpb.KeyValue // while waiting: the youngest of the older keys that keep the lock from this attempt
	sharedToken *mvccpb.KeyValue // while holding: the record of the shared token when the attempt got the lock, see share.go

	keptBy int64 // the lease that keeps the key for the option MinHold, see keep.go

	// A request to create the key got no reply. Another member may have answered since, but the server may still
	// receive the first request, at any time.
	mayReappear bool
}

// isInQueue is true if the key of the attempt exists. It compares the value, because a later attempt may use the same key.
func (a *attempt) isInQueue() clientv3.Cmp {
	return clientv3.Compare(clientv3.Value(a.key), "=", a.value)
}

// cancelledKey is a key that, if it exists, keeps the server from creating the key of the attempt.
func (a *attempt) cancelledKey() string { return sibling(a.request.Key, "cancelled-"+a.slot) }

// cancelledMark creates that key. It is deleted together with the lease.
func (a *attempt) cancelledMark() clientv3.Op {
	return clientv3.OpPut(a.cancelledKey(), "", clientv3.WithLease(clientv3.LeaseID(a.session.id)))
}

// newAttempt adds an attempt to the session with the TTL of the request.
func (d *driver) newAttempt(r lease.Request) (*attempt, error) {
	seconds := wholeSeconds(r.TTL)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, fencelock.ErrClosed
	}
	if d.client.Ctx().Err() != nil { // each new session would end at once
		return nil, errClientClosed
	}
	var s *session
	for _, other := range d.sessions {
		if other.seconds == seconds && !other.retired && other.ctx.Err() == nil {
			s = other
		}
	}
	if s == nil {
		s = d.newSessionLocked(seconds)
	}
	a := &attempt{request: r, session: s, value: r.Attempt + " " + r.Holder}
	kind := ""
	if r.Shared {
		kind = shared
	}
	for n := 0; a.key == "" || s.attempts[a.key] != nil; n++ {
		a.slot = kind + slotName(s.id, n)
		a.key = queuePrefix(r.Key) + a.slot
	}
	s.attempts[a.key], d.attempts[r.Attempt] = a, a
	return a, nil
}

func (d *driver) setState(a *attempt, state attemptState, predecessor *mvccpb.KeyValue) {
	d.mu.Lock()
	defer d.mu.Unlock()
	a.state, a.predecessor = state, predecessor
}

// forget is called when nothing of the attempt is on the server, and nothing can appear there later.
func (d *driver) forget(a *attempt) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forgetLocked(a)
}

func (d *driver) forgetLocked(a *attempt) {
	s := a.session
	if s.attempts[a.key] == a {
		delete(s.attempts, a.key)
	}
	if d.attempts[a.request.Attempt] == a {
		delete(d.attempts, a.request.Attempt)
	}
	if s.retired && len(s.attempts) == 0 {
		s.end(leaseEnded(errors.New("no lock or waiter uses the lease any more")))
	}
}

// enterQueue creates the key of the attempt. Without queue, it does so only if the lock is free, and returns ErrHeld if it
// is not.
func (d *driver) enterQueue(ctx context.Context, a *attempt, queue bool) error {
	s := a.session
	missing := func(key string) clientv3.Cmp { return clientv3.Compare(clientv3.CreateRevision(key), "=", 0) }
	free := missing(queuePrefix(a.request.Key)).WithRange(a.endOfBlockingKeys())
	allowed := []clientv3.Cmp{missing(a.cancelledKey())}
	var ops []clientv3.Op
	switch {
	case queue:
		allowed, ops = append(allowed, missing(a.key)), a.queueRequests()
	case a.request.Shared: // shared keys do not count as blocking, not even our own
		allowed, ops = append(allowed, free, missing(a.key)), a.queueRequests()
	default: // this is the most common case, so it does without queueRequests
		allowed = append(allowed, free, missing(sharedTokenKey(a.request.Key)))
	}
	ops = append(ops, clientv3.OpPut(a.key, a.value, clientv3.WithLease(clientv3.LeaseID(s.id))))
	resp, repeated, err := d.transact(ctx, allowed, ops, a.keyRequests())
	if repeated {
		a.mayReappear = true
		d.retire(s)
	}
	switch {
	case isLeaseNotFound(err):
		s.end(leaseEnded(err))
		return context.Cause(s.ctx)
	case err != nil && !a.mayReappear:
		d.forget(a)
		return lease.Definite(err)
	case err != nil:
		return err
	}
	if resp.Succeeded {
		a.revision = resp.Header.Revision
		if len(ops) == 1 {
			d.setState(a, holding, nil)
		} else {
			d.setPredecessor(a, resp.Responses)
		}
		return nil
	}
	own, first := seen(resp.Responses, ownKey), seen(resp.Responses, firstKey)
	switch {
	case own != nil: // the server had received the request before, and its reply got lost
		a.revision = own.CreateRevision
		return d.findPredecessor(ctx, a)
	case len(ops) == 1 && first == nil: // the lock is free, but the token of those who shared it before is still there
		if _, _, err := d.transact(ctx, []clientv3.Cmp{free}, []clientv3.Op{clientv3.OpDelete(sharedTokenKey(a.request.Key))}, nil); err != nil {
			return err
		}
		return d.enterQueue(ctx, a, queue)
	case a.mayReappear: // because of this request, or of one before the shared token was deleted
		if _, err := d.remove(ctx, a); err != nil {
			return err
		}
	default:
		d.forget(a)
	}
	return &fencelock.HeldError{Holder: holderOf(first)}
}

// retire makes a session end as soon as nothing belongs to it any more. New attempts get another session. We do that when a
// request got no reply, because deleteKey then blocks this slot until the lease ends. And we do it when the key of an attempt
// is kept, because a new attempt of the same session could want that key.
func (d *driver) retire(s *session) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s.retired = true
}

// remove deletes the key of the attempt, and reports whether it was there.
func (d *driver) remove(ctx context.Context, a *attempt) (found bool, err error) {
	s := a.session
	if s.ctx.Err() != nil { // the server deletes the key together with the lease
		select {
		case <-s.closed:
			return false, context.Cause(s.ctx)
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	again := a.state == keeping || a.state == removing // an earlier request may have deleted or kept the key
	d.setState(a, removing, nil)
	found, err = d.deleteKey(ctx, a)
	switch {
	case isDenied(err): // otherwise the engine would repeat this for as long as other locks keep the session alive
		return false, lease.Final(err)
	case err != nil:
		return false, err
	}
	d.forget(a)
	return found || again, nil
}

// deleteKey deletes the key of the attempt, and reports whether it was there. If the server may still receive a request to
// create the key, deleteKey also leaves a mark that makes the server refuse that request. The mark is deleted together with
// the lease.
func (d *driver) deleteKey(ctx context.Context, a *attempt) (found bool, err error) {
	thens, elses := a.leaveRequests(), []clientv3.Op(nil)
	if a.mayReappear {
		thens, elses = append(thens, a.cancelledMark()), append(elses, a.cancelledMark())
	}
	resp, repeated, err := d.transact(ctx, []clientv3.Cmp{a.isInQueue()}, thens, elses)
	switch {
	case isLeaseNotFound(err): // then the key has gone with the lease, and the server refuses that request, too
		return false, nil
	case err != nil:
		return false, err
	}
	return resp.Succeeded || repeated, nil
}

// transact sends a transaction until the server answers it, because one member can hang while the others work. So every
// transaction must do no harm if the server receives it several times. repeated says that the server may receive it once
// more after transact has returned. If repeated is false, an error means that the transaction has no effect.
func (d *driver) transact(ctx context.Context, ifs []clientv3.Cmp, thens, elses []clientv3.Op) (resp *clientv3.TxnResponse, repeated bool, err error) {
	timeout := time.Second
	for {
		call, cancel := withGrace(ctx, timeout)
		resp, err = d.client.Txn(call).If(ifs...).Then(thens...).Else(elses...).Commit()
		timedOut := call.Err() != nil
		cancel()
		if err == nil || hadNoEffect(err) {
			return resp, repeated, err
		}
		repeated = true
		switch {
		case ctx.Err() != nil:
			return nil, true, context.Cause(ctx)
		case d.client.Ctx().Err() != nil:
			return nil, true, errClientClosed
		case timedOut: // a busy server may need longer
			timeout = min(2*timeout, time.Minute)
		case isTemporary(err):
			pause(ctx, 50*time.Millisecond)
		default:
			return nil, true, err
		}
	}
}

// endWith returns a context that ends with ctx or with other, and has the cause of the one that ended first.
func endWith(ctx, other context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	return ctx, func() { stop(); cancel(nil) }
}

// withGrace returns a context that ends after the timeout, or 50 ms after ctx. Most replies arrive within that time, and if
// we know the result of a request, it is easy to undo. The context has no deadline, because gRPC would send it as a header
// that is different each time, which costs CPU time.
func withGrace(ctx context.Context, timeout time.Duration) (context.Context, func()) {
	call, cancel := context.WithCancel(context.WithoutCancel(ctx))
	timer := time.AfterFunc(timeout, cancel)
	stop := context.AfterFunc(ctx, func() { timer.Reset(50 * time.Millisecond) })
	return call, func() { stop(); timer.Stop(); cancel() }
}
