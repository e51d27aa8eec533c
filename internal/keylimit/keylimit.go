// Package keylimit limits how many calls with the same key run at a time.
//
// The fences use it to keep a burst of calls waiting in the process, where a waiter costs neither
// a connection nor any work of the server.
package keylimit

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// Limiter is a FIFO semaphore for each key. A key without calls costs nothing.
//
// Set the fields before the first call. A Limiter is safe for concurrent use.
type Limiter[K comparable] struct {
	// Limit is how many calls of one key may run at a time. It must be positive.
	Limit int

	// Patience, unless nil, lets one more call through each time that the waiters of a key have
	// seen no call end for so long. Otherwise a call that is nested in another one with the
	// same key could wait forever.
	Patience func(K) time.Duration

	mu   sync.Mutex
	keys map[K]*calls
}

// calls are those of one key. Some wait only while at least Limit are running.
type calls struct {
	patience time.Duration // 0 if there is no Patience
	running  int
	waiting  list.List   // of chan struct{}, which is closed when the waiter may run
	stalled  *time.Timer // counts the Patience while somebody waits
}

// Enter waits until a call with this key may run. The caller must call leave once, when that call
// has ended. The only error is that of ctx, also if ctx had already ended.
//
// The Limiter keeps key until all calls with an equal key have ended. So a string in it must not
// be one that a user of the library may overwrite.
func (l *Limiter[K]) Enter(ctx context.Context, key K) (leave func(), err error) {
	if err = ctx.Err(); err != nil {
		return nil, err
	}
	l.mu.Lock()
	c := l.callsOf(key)
	leave = func() { l.leave(key, c) }
	if c.running < l.Limit {
		c.running++
		l.mu.Unlock()
		return leave, nil
	}
	turn := make(chan struct{})
	place := c.waiting.PushBack(turn)
	if c.waiting.Len() == 1 {
		l.restartPatience(c)
	}
	l.mu.Unlock()

	select {
	case <-turn:
	case <-ctx.Done():
	}
	if err = ctx.Err(); err == nil {
		return leave, nil
	}
	if !l.withdraw(c, place, turn) {
		leave()
	}
	return nil, err
}

// withdraw removes a waiter from the queue. It reports false if the waiter's turn has come first.
func (l *Limiter[K]) withdraw(c *calls, place *list.Element, turn <-chan struct{}) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-turn:
		return false
	default:
	}
	c.waiting.Remove(place)
	if c.waiting.Len() == 0 {
		l.restartPatience(c)
	}
	return true
}

func (l *Limiter[K]) leave(key K, c *calls) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.running--
	if c.running < l.Limit && c.waiting.Len() > 0 {
		c.admitFirst()
	}
	l.restartPatience(c)
	if c.running == 0 {
		delete(l.keys, key)
	}
}

// callsOf returns the calls of key, and adds the key if it is new. l.mu must be held.
func (l *Limiter[K]) callsOf(key K) *calls {
	if c, ok := l.keys[key]; ok {
		return c
	}
	if l.keys == nil {
		l.keys = make(map[K]*calls)
	}
	c := new(calls)
	if l.Patience != nil {
		c.patience = l.Patience(key)
	}
	l.keys[key] = c
	return c
}

// restartPatience stops the timer of c, and starts a new one if somebody waits. l.mu must be held.
func (l *Limiter[K]) restartPatience(c *calls) {
	if c.stalled != nil {
		c.stalled.Stop()
		c.stalled = nil
	}
	if c.patience <= 0 || c.waiting.Len() == 0 {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(c.patience, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if c.stalled == timer { // otherwise it was stopped too late
			c.admitFirst()
			l.restartPatience(c)
		}
	})
	c.stalled = timer
}

func (c *calls) admitFirst() {
	c.running++
	close(c.waiting.Remove(c.waiting.Front()).(chan struct{}))
}
