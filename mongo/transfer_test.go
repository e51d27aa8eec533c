package mongo_test

import (
	"context"
	"crypto/rand"
	"testing"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/jobtest"
	mongolock "github.com/fencelock/fencelock/mongo"
)

// This file tests the code of ExampleWithFence.

var customers = []string{"ann", "bob", "eve"}

func uri(t *testing.T) string {
	return "mongodb://" + testserver.SharedMongoDB(t).Addr() + "/?w=1&appName=" + t.Name()
}

// newBank gives each customer 100.
func newBank(t *testing.T) (*mongo.Database, *mongolock.Locker) {
	client, err := mongo.Connect(options.Client().ApplyURI(uri(t)))
	require.NoError(t, err)
	t.Cleanup(func() { client.Disconnect(context.WithoutCancel(t.Context())) })
	db := client.Database("bank")
	require.NoError(t, db.Drop(t.Context()))
	for _, id := range customers {
		_, err = db.Collection("accounts").InsertOne(t.Context(), bson.M{"_id": id, "balance": 100})
		require.NoError(t, err)
	}
	locker, err := mongolock.New(db.Collection("locks"))
	return db, testlock.Open(t, locker, err)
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

// books is what a payment changes.
type books struct {
	Accounts []account // in the order of their ids
	Payments int64
}

func readBooks(ctx context.Context, db *mongo.Database) (b books, err error) {
	cursor, err := db.Collection("accounts").Find(ctx, bson.M{}, options.Find().SetSort(bson.M{"_id": 1}))
	if err != nil {
		return b, err
	}
	if err = cursor.All(ctx, &b.Accounts); err != nil {
		return b, err
	}
	b.Payments, err = db.Collection("payments").CountDocuments(ctx, bson.M{})
	return b, err
}

func TestTheExampleSurvivesEveryPause(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make long-mongo runs it")
	}
	db, _ := newBank(t)
	address := uri(t)
	reset := func() error {
		if _, err := db.Collection("payments").DeleteMany(t.Context(), bson.M{}); err != nil {
			return err
		}
		_, err := db.Collection("accounts").UpdateMany(t.Context(), bson.M{}, bson.M{"$set": bson.M{"balance": 100}})
		return err
	}
	read := func() (books, error) { return readBooks(t.Context(), db) }
	job := func(from, to string) jobtest.Job {
		return func(ctx context.Context, p *jobtest.Process) error {
			client, err := mongo.Connect(options.Client().ApplyURI(address).SetDialer(p))
			if err != nil {
				return err
			}
			defer client.Disconnect(ctx)
			return pay(ctx, p.Locker(), client.Database("bank"), payment{rand.Text(), from, to, 30})
		}
	}
	jobtest.Run(t, reset, read, job("ann", "bob"), job("bob", "eve"))
}
