// Package peer is a process of a user: it takes locks and writes through fences when it is told to.
// The tests copy it into the tree of a release and build it there. So it may use only the API of
// format 1, except in files that the build tag format1 leaves out.
package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/rpc"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
)

// timeout limits each request.
const timeout = time.Minute

// Config says which locks a peer uses.
type Config struct {
	Kind   string   // of Locker, such as "pg.NewLease"; see open
	Addrs  []string // addresses, or one URL or DSN
	Prefix string   // "": the default
}

// Op is what a Request asks for.
type Op string

// The operations.
const (
	Migrate    Op = "migrate" // the SQL tables
	Acquire    Op = "acquire"
	TryAcquire Op = "try"
	Release    Op = "release" // the lock with Name and Token
	Break      Op = "break"
	Admit      Op = "admit"
	WriteOnce  Op = "write" // through the strict fence
	Next       Op = "next"  // of the token source
)

// Request is one operation.
type Request struct {
	Op    Op
	Name  string
	Token fencelock.Token

	Shared  bool
	MinHold time.Duration
}

// Reply is the result of a Request.
type Reply struct {
	Token fencelock.Token
	Err   string // Held, Stale, Lost, the text of another error, or ""
}

// The errors that the tests expect.
const (
	Held  = "ErrHeld"
	Stale = "ErrStale"
	Lost  = "ErrLost"
)

// Serve answers calls of the method "Peer.Do" of package net/rpc until conn ends.
func Serve(c Config, conn io.ReadWriteCloser) error {
	defer conn.Close()
	b, err := open(c)
	defer b.close()
	if err != nil {
		return err
	}
	server := rpc.NewServer()
	if err = server.Register(&Peer{backend: b, locks: make(map[lockID]fencelock.Lock)}); err != nil {
		return err
	}
	server.ServeConn(conn)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return b.locker.Close(ctx)
}

// Peer is the service that Serve offers.
type Peer struct {
	*backend

	mu    sync.Mutex
	locks map[lockID]fencelock.Lock
}

type lockID struct {
	name  string
	token fencelock.Token
}

// Do runs a request. Several may run at once.
func (p *Peer) Do(r Request, reply *Reply) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	token, err := p.do(ctx, r)
	reply.Token = token
	switch {
	case errors.Is(err, fencelock.ErrHeld) && ctx.Err() == nil:
		reply.Err = Held
	case errors.Is(err, fencelock.ErrStale):
		reply.Err = Stale
	case errors.Is(err, fencelock.ErrLost):
		reply.Err = Lost
	case err != nil:
		reply.Err = err.Error()
	}
	return nil
}

func (p *Peer) do(ctx context.Context, r Request) (fencelock.Token, error) {
	switch r.Op {
	case Migrate:
		return 0, p.migrate(ctx)
	case Acquire:
		return p.remember(p.locker.Acquire(ctx, r.Name, options(r)...))
	case TryAcquire:
		return p.remember(p.locker.TryAcquire(ctx, r.Name, options(r)...))
	case Release:
		p.mu.Lock()
		lock := p.locks[lockID{r.Name, r.Token}]
		p.mu.Unlock()
		if lock == nil {
			return 0, fmt.Errorf("no lock %q with the token %d", r.Name, r.Token)
		}
		return 0, lock.Release(ctx)
	case Break:
		return 0, p.locker.Break(ctx, r.Name, r.Token)
	case Admit, WriteOnce:
		return 0, p.fence(ctx, r.Name, r.Token, r.Op == WriteOnce)
	case Next:
		return p.tokens.Next(ctx, r.Name)
	}
	return 0, fmt.Errorf("unknown operation %q", r.Op)
}

func (p *Peer) remember(lock fencelock.Lock, err error) (fencelock.Token, error) {
	if err != nil {
		return 0, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.locks[lockID{lock.Name(), lock.Token()}] = lock
	return lock.Token(), nil
}
