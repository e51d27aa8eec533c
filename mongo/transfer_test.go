package mongo_test

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	mongolock "github.com/fencelock/fencelock/mongo"
)

// This file tests the code of ExampleWithFence.

var customers = []string{"ann", "bob", "eve"}

func uri(t *testing.T) string {
	return "mongodb://" + testserver.SharedMongoDB(t).Addr() + "/?w=1&appName=" + t.Name()
}

func connectToBank(t *testing.T, monitor *event.CommandMonitor) (*mongo.Database, *mongolock.Locker) {
	client, err := mongo.Connect(options.Client().ApplyURI(uri(t)).SetMonitor(monitor))
	require.NoError(t, err)
	t.Cleanup(func() { client.Disconnect(context.WithoutCancel(t.Context())) })
	db := client.Database("bank")
	locker, err := mongolock.New(db.Collection("locks"))
	return db, testlock.Open(t, locker, err)
}

// newBank gives each customer 100.
func newBank(t *testing.T) (*mongo.Database, *mongolock.Locker) {
	db, locker := connectToBank(t, nil)
	require.NoError(t, db.Drop(t.Context()))
	for _, id := range customers {
		_, err := db.Collection("accounts").InsertOne(t.Context(), bson.M{"_id": id, "balance": 100})
		require.NoError(t, err)
	}
	return db, locker
}

// audit checks that n payments are recorded, and that they explain every balance.
func audit(t *testing.T, db *mongo.Database, n int) {
	t.Helper()
	cursor, err := db.Collection("payments").Find(t.Context(), bson.M{})
	require.NoError(t, err)
	var payments []payment
	require.NoError(t, cursor.All(t.Context(), &payments))
	require.Len(t, payments, n)
	gains := make(map[string]int64)
	for _, p := range payments {
		gains[p.From] -= p.Amount
		gains[p.To] += p.Amount
	}
	for _, id := range customers {
		var a account
		require.NoError(t, db.Collection("accounts").FindOne(t.Context(), bson.M{"_id": id}).Decode(&a))
		require.Equal(t, 100+gains[id], a.Balance, id)
	}
}

func TestTheExamplePaysOnce(t *testing.T) {
	db, locker := newBank(t)
	t.Setenv("MONGODB_URI", uri(t))
	require.Contains(t, testlock.Printed(t, ExampleWithFence), "paid")
	require.True(t, mongo.IsDuplicateKeyError(pay(t.Context(), locker, db, payment{"2026-117", "ann", "bob", 30})))
	require.ErrorIs(t, pay(t.Context(), locker, db, payment{"too much", "ann", "bob", 71}), errNoFunds)
	require.Error(t, pay(t.Context(), locker, db, payment{"to herself", "ann", "ann", 1}))
	require.Error(t, pay(t.Context(), locker, db, payment{"negative", "ann", "bob", -1}))
	audit(t, db, 1)
}

func TestTheExampleTriesFiveTimes(t *testing.T) {
	db, locker := newBank(t)
	payAfter := func(conflicts int) error {
		require.NoError(t, db.Client().Database("admin").RunCommand(t.Context(), bson.D{
			{Key: "configureFailPoint", Value: "failCommand"},
			{Key: "mode", Value: bson.M{"times": conflicts}},
			{Key: "data", Value: bson.M{"appName": t.Name(), "failCommands": bson.A{"insert"}, "errorCode": 112}},
		}).Err())
		return pay(t.Context(), locker, db, payment{rand.Text(), "ann", "bob", 30})
	}
	require.NoError(t, payAfter(4))
	require.ErrorContains(t, payAfter(5), "WriteConflict")
	audit(t, db, 1)
}

// At every seventh request for an account, all locks expire without their holders' knowledge.
func TestRacingTransfersWithLostLocksKeepTheirSum(t *testing.T) {
	db, _ := newBank(t)
	var requests, paid, refused atomic.Int64
	expire := &event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		if on, _ := e.Command.Lookup(e.CommandName).StringValueOK(); on == "accounts" && requests.Add(1)%7 == 0 {
			_, err := db.Collection("locks").UpdateMany(t.Context(), bson.M{}, bson.M{"$set": bson.M{"expires": nil}})
			assert.NoError(t, err)
		}
	}}
	var workers sync.WaitGroup
	for worker := range 6 {
		own, locker := connectToBank(t, expire)
		workers.Go(func() {
			for i := worker; i < 1000 && (paid.Load() < 30 || refused.Load() < 10); i++ {
				switch err := pay(t.Context(), locker, own, payment{rand.Text(), customers[i%3], customers[(i+1)%3], 1}); {
				case err == nil:
					paid.Add(1)
				case errors.Is(err, fencelock.ErrStale):
					refused.Add(1)
				default:
					t.Log(err)
				}
			}
		})
	}
	workers.Wait()
	t.Logf("%d transfers were made, and %d refused", paid.Load(), refused.Load())
	audit(t, db, int(paid.Load()))
	require.Positive(t, paid.Load())
	require.Positive(t, refused.Load(), "no holder was overtaken, so this test proves nothing")
}
