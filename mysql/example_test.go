package mysql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

// pool is your *sql.DB.
func pool() *sql.DB {
	db, err := sql.Open("mysql", "app:secret@tcp(localhost:3306)/app")
	if err != nil {
		log.Fatal(err)
	}
	return db
}

// newLocker is what a service does when it starts.
func newLocker(ctx context.Context, db *sql.DB) (*mysql.Locker, error) {
	if err := mysql.Migrate(ctx, db); err != nil {
		return nil, err
	}
	return mysql.NewLease(db)
}

func ExampleLocker_Check() {
	ctx, db := context.Background(), pool()
	defer db.Close()
	locker, err := newLocker(ctx, db)
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		locker.Close(closing)
	}()
	checking, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	findings, err := locker.Check(checking)
	if err != nil {
		log.Println("the check is incomplete:", err) // no reason not to start
	}
	for _, f := range findings {
		log.Print(f)
		if f.Level == fencelock.LevelFailure {
			return
		}
	}
}

func ExampleNewLease() {
	ctx, db := context.Background(), pool()
	defer db.Close()
	if err := mysql.Migrate(ctx, db); err != nil {
		log.Fatal(err)
	}
	locker, err := mysql.NewLease(db, fencelock.TTL(10*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		locker.Close(closing)
	}()

	err = fencelock.WithLock(ctx, locker, "invoices/2026-11",
		func(ctx context.Context, token fencelock.Token) error {
			fmt.Println("working with token", token)
			return nil
		}, fencelock.Wait(5*time.Second))
	if errors.Is(err, fencelock.ErrHeld) {
		fmt.Println("somebody else is at it")
	}
}

// Those who wait queue at the server, and a dead holder's lock is free as soon as
// its connection has ended. Each hold and each waiter takes a connection of db.
func ExampleNewAdvisory() {
	db := pool()
	db.SetMaxOpenConns(20)
	locker, err := mysql.NewAdvisory(db, fencelock.TTL(10*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	lock, err := locker.Acquire(context.Background(), "nightly")
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Release(context.Background())
}

// A lock that TxLock respects.
func ExampleNewRow() {
	locker, err := mysql.NewRow(pool(), fencelock.TTL(10*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	lock, err := locker.TryAcquire(context.Background(), "account/7")
	if errors.Is(err, fencelock.ErrHeld) {
		fmt.Println("somebody else is at it")
		return
	} else if err != nil {
		log.Fatal(err)
	}
	defer lock.Release(context.Background())
}

// Lock and data in one transaction: no lease, no fence.
func ExampleTxLock() {
	ctx := context.Background()
	tx, err := pool().BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		log.Fatal(err)
	}
	defer tx.Rollback()
	if _, err := mysql.TxLock(ctx, tx, "account/7"); err != nil {
		log.Fatal(err)
	}
	if _, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = balance + 10 WHERE id = 7"); err != nil {
		log.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		log.Fatal(err)
	}
}

// The holder claims, reads and writes in one transaction, which counts only if
// no later holder has claimed meanwhile.
func ExampleNewFence() {
	ctx := context.Background()
	var token fencelock.Token = 1764547200000000 // of the lock
	tx, err := pool().BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		log.Fatal(err)
	}
	defer tx.Rollback()
	fence, err := mysql.NewFence(tx)
	if err != nil {
		log.Fatal(err)
	}
	err = fence.Admit(ctx, "account/7", token)
	if errors.Is(err, fencelock.ErrStale) {
		fmt.Println("overtaken by a later holder")
		return
	} else if err != nil {
		log.Fatal(err)
	}
	if _, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = balance + 10 WHERE id = 7"); err != nil {
		log.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		log.Fatal(err)
	}
}

// The transaction lies inside the lock, and the fence comes first.
func ExampleWithFence() {
	ctx, db := context.Background(), pool()
	locker, err := mysql.NewLease(db)
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		locker.Close(closing)
	}()

	err = fencelock.WithLock(ctx, locker, "invoice/7", func(ctx context.Context, token fencelock.Token) error {
		return mysql.WithFence(ctx, db, "invoice/7", token, func(tx *sql.Tx) error {
			_, execErr := tx.ExecContext(ctx, "UPDATE invoices SET paid = total WHERE id = 7")
			return execErr
		})
	})
	switch {
	case errors.Is(err, fencelock.ErrStale):
		fmt.Println("a later holder has taken over, and nothing was written")
	case errors.Is(err, mysql.ErrCommitUnknown):
		fmt.Println("look at the invoice before you try again")
	}
}

func ExampleNewTokens() {
	tokens, err := mysql.NewTokens(pool())
	if err != nil {
		log.Fatal(err)
	}
	token, err := tokens.Next(context.Background(), "invoices")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(token)
}

func ExampleNewOptimisticTokens() {
	tokens, err := mysql.NewOptimisticTokens(pool(), fencelock.Prefix("billing/"))
	if err != nil {
		log.Fatal(err)
	}
	token, err := tokens.Next(context.Background(), "invoices")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(token)
}

// Workers that drain the same list.
func ExampleLocker_TryAny() {
	locker, err := mysql.NewLease(pool())
	if err != nil {
		log.Fatal(err)
	}
	lock, err := locker.TryAny(context.Background(), "job/1", "job/2", "job/3")
	if errors.Is(err, fencelock.ErrHeld) {
		fmt.Println("all of them are being worked on")
		return
	} else if err != nil {
		log.Fatal(err)
	}
	defer lock.Release(context.Background())
	fmt.Println("working on", lock.Name())
}

// A fence of your own in the row that is written: one statement, and what it means
// if that has changed nothing.
// This suits only a write that depends on no earlier read.
func ExampleStaleOrMissing() {
	ctx := context.Background()
	var token fencelock.Token = 1764547200000000 // of the lock
	tx, err := pool().BeginTx(ctx, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer tx.Rollback()
	res, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = 10, fence_token = ? WHERE id = ? AND fence_token <= ?", int64(token), 7, int64(token))
	if err != nil {
		log.Fatal(err)
	}
	if n, err := res.RowsAffected(); err == nil && n == 0 {
		err = mysql.StaleOrMissing(ctx, tx, "account/7", token, "SELECT fence_token FROM accounts WHERE id = ? FOR UPDATE", 7)
		switch {
		case errors.Is(err, fencelock.ErrStale):
			fmt.Println("overtaken by a later holder")
		case errors.Is(err, mysql.ErrNoRow):
			fmt.Println("there is no such account")
		}
		return
	}
	if err := tx.Commit(); err != nil {
		log.Fatal(err)
	}
}

// Once a week, where names come and go.
func ExamplePrune() {
	n, err := mysql.Prune(context.Background(), pool())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(n, "names that nobody uses any more are forgotten")
}

// The tables may have other names, in another database; all that uses them says so.
func ExampleTablePrefix() {
	ddl, err := mysql.DDL(mysql.TablePrefix("locking.app_"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(strings.Contains(ddl, "CREATE TABLE IF NOT EXISTS `locking`.`app_locks`"))
	// Output: true
}
