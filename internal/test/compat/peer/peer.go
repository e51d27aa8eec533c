// Package peer is a process of a user: it takes locks and writes through fences when it is told to.
// The tests also build it in the tree of the last release, so it may use only that release's API.
package peer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/rpc"
	"os"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/semaphore"
)

// timeout limits each request.
const timeout = time.Minute

// Config says which locks a peer uses.
type Config struct {
	Kind   string   // of Locker, such as "pg.NewLease"
	Addrs  []string // addresses, or one URL or DSN
	Prefix string   // "": the default
}

// Options returns the options for the Locker, the fence and the token source.
func (c Config) Options() []fencelock.Option {
	if c.Prefix == "" {
		return nil
	}
	return []fencelock.Option{fencelock.Prefix(c.Prefix)}
}

// Backend is a Locker with the fence and the token source of its package. What the package lacks is
// nil, and must not be asked for.
type Backend struct {
	Locker interface {
		fencelock.Breaker
		Close(ctx context.Context) error
	}
	Tokens  fencelock.TokenSource
	Fence   func(ctx context.Context, name string, t fencelock.Token, writeOnce bool) error
	Migrate func(ctx context.Context) error
	TxLock  func(ctx context.Context, name string) error

	// WithFence and WithTxLock are the calls of SQL. The function of WithFence returns result.
	WithFence  func(ctx context.Context, name string, t fencelock.Token, strict bool, result error) error
	WithTxLock func(ctx context.Context, name string) error

	// Increment reads the key NAME:count through the fence, and writes it in a second call.
	Increment func(ctx context.Context, name string, t fencelock.Token) error

	// Write and Read are for the fences that keep the data, too.
	Write func(ctx context.Context, r Request) error
	Read  func(ctx context.Context, name string) (string, error)

	Closers []func() // of the clients; they are called even if Open has failed
}

// Open fills in a Backend.
type Open func(Config, *Backend) error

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
	WriteOnce  Op = "write"  // through the strict fence
	Next       Op = "next"   // of the token source
	Put        Op = "put"    // Value, through a fence that keeps the data
	Upload     Op = "upload" // like Put, but in the way for large values if there is one
	Get        Op = "get"
	TxLock     Op = "txlock" // in a transaction that ends at once
	Increment  Op = "increment"

	WithTxLock      Op = "withtxlock"
	WithFence       Op = "withfence"
	WithStrictFence Op = "withstrictfence"
	FindNothing     Op = "findnothing" // WithFence with a function that returns ErrNothing
)

// ErrNothing stands for an error such as "no rows".
var ErrNothing = errors.New("found nothing")

// Request is one operation.
type Request struct {
	Op    Op
	Name  string
	Token fencelock.Token
	Value string

	Slots   int // if positive, Acquire and TryAcquire use a semaphore, and Reply.Value is the slot
	Shared  bool
	MinHold time.Duration
	TTL     time.Duration // 0: the default
}

// Reply is the result of a Request.
type Reply struct {
	Token fencelock.Token
	Value string
	Err   string // Held, Stale, Lost, the text of another error, or ""
}

// The errors that the tests expect.
const (
	Held  = "ErrHeld"
	Stale = "ErrStale"
	Lost  = "ErrLost"
)

// Main serves on the standard input and output. The last argument is a Config as JSON.
func Main(open Open) {
	var c Config
	if err := json.Unmarshal([]byte(os.Args[len(os.Args)-1]), &c); err != nil {
		log.Fatal(err)
	}
	stdio := struct {
		io.Reader
		io.WriteCloser
	}{os.Stdin, os.Stdout}
	if err := Serve(open, c, stdio); err != nil {
		log.Fatal(err)
	}
}

// Serve answers calls of the method "Peer.Do" of package net/rpc until conn ends.
func Serve(open Open, c Config, conn io.ReadWriteCloser) error {
	defer conn.Close()
	b := &Backend{Migrate: func(context.Context) error { return nil }}
	err := open(c, b)
	for _, f := range b.Closers {
		defer f()
	}
	if err != nil {
		return err
	}
	server := rpc.NewServer()
	if err = server.Register(&Peer{backend: b, locks: make(map[lockID]fencelock.Lock)}); err != nil {
		return err
	}
	server.ServeConn(conn)
	if b.Locker == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return b.Locker.Close(ctx)
}

// Peer is the service that Serve offers.
type Peer struct {
	backend *Backend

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
	var err error
	switch {
	case r.Op == Get:
		reply.Value, err = p.backend.Read(ctx, r.Name)
	case r.Slots > 0:
		reply.Value, reply.Token, err = p.takeSlot(ctx, r)
	default:
		reply.Token, err = p.do(ctx, r)
	}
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
		return 0, p.backend.Migrate(ctx)
	case Acquire:
		return p.remember(p.backend.Locker.Acquire(ctx, r.Name, options(r)...))
	case TryAcquire:
		return p.remember(p.backend.Locker.TryAcquire(ctx, r.Name, options(r)...))
	case Release:
		p.mu.Lock()
		lock := p.locks[lockID{r.Name, r.Token}]
		p.mu.Unlock()
		if lock == nil {
			return 0, fmt.Errorf("no lock %q with the token %d", r.Name, r.Token)
		}
		return 0, lock.Release(ctx)
	case Break:
		return 0, p.backend.Locker.Break(ctx, r.Name, r.Token)
	case Admit, WriteOnce:
		return 0, p.backend.Fence(ctx, r.Name, r.Token, r.Op == WriteOnce)
	case Put, Upload:
		return 0, p.backend.Write(ctx, r)
	case Increment:
		return 0, p.backend.Increment(ctx, r.Name, r.Token)
	case TxLock:
		return 0, p.backend.TxLock(ctx, r.Name)
	case WithTxLock:
		return 0, p.backend.WithTxLock(ctx, r.Name)
	case WithFence, WithStrictFence:
		return 0, p.backend.WithFence(ctx, r.Name, r.Token, r.Op == WithStrictFence, nil)
	case FindNothing:
		return 0, p.backend.WithFence(ctx, r.Name, r.Token, false, ErrNothing)
	case Next:
		return p.backend.Tokens.Next(ctx, r.Name)
	}
	return 0, fmt.Errorf("unknown operation %q", r.Op)
}

func (p *Peer) takeSlot(ctx context.Context, r Request) (string, fencelock.Token, error) {
	s := semaphore.New(p.backend.Locker, r.Slots)
	acquire := s.Acquire
	if r.Op == TryAcquire {
		acquire = s.TryAcquire
	}
	lock, err := acquire(ctx, r.Name, options(r)...)
	if err != nil {
		return "", 0, err
	}
	token, err := p.remember(lock, nil)
	return lock.Name(), token, err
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
