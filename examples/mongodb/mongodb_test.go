package main

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/examples/internal/recipetest"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	mongolock "github.com/fencelock/fencelock/mongo"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func uri(t *testing.T) string { return "mongodb://" + testserver.SharedMongoDB(t).Addr() + "/?w=1" }

func connect(t *testing.T, monitor *event.CommandMonitor) *mongo.Database {
	client, err := mongo.Connect(options.Client().ApplyURI(uri(t)).SetMonitor(monitor))
	require.NoError(t, err)
	t.Cleanup(func() { client.Disconnect(context.WithoutCancel(t.Context())) })
	return client.Database("shop")
}

// admit admits a token for the document that is named after the test.
func admit(t *testing.T, invoices *mongo.Collection, token fencelock.Token) {
	t.Helper()
	_, err := load(testlock.Long(t), invoices, t.Name(), token)
	require.NoError(t, err)
}

func total(ctx context.Context, invoices *mongo.Collection, id string) (int64, error) {
	var v invoice
	err := invoices.FindOne(ctx, bson.M{"_id": id}).Decode(&v)
	return v.Total, err
}

func TestTheProgramAddsToTheInvoice(t *testing.T) {
	invoices := connect(t, nil).Collection("invoices")
	require.NoError(t, invoices.Drop(t.Context()))
	t.Setenv("MONGODB_URI", uri(t))
	main()
	main()
	got, err := total(t.Context(), invoices, "2026-117")
	require.NoError(t, err)
	require.EqualValues(t, 200, got)
}

func TestAJobIsFourRequestsToAMajority(t *testing.T) {
	var requests []string
	db := connect(t, &event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		w, _ := e.Command.Lookup("writeConcern", "w").StringValueOK()
		collection, _ := e.Command.Lookup(e.CommandName).StringValueOK()
		requests = append(requests, collection+" "+w)
	}})
	locker, err := mongolock.New(db.Collection("locks"))
	testlock.Open(t, locker, err)
	require.NoError(t, addToInvoice(t.Context(), locker, db.Collection("invoices"), "job", 3))
	require.Equal(t, []string{"locks majority", "invoices majority", "invoices majority", "locks majority"}, requests)
}

// fence admits a holder and reads for it. It returns the holder's write.
type fence func(ctx context.Context, invoices *mongo.Collection, h *recipetest.Holder) (write func() error, err error)

var fences = map[string]fence{
	"the module": func(ctx context.Context, invoices *mongo.Collection, h *recipetest.Holder) (func() error, error) {
		var v invoice
		doc, err := mongolock.LoadOrInsert(ctx, invoices, h.ID, h.Token, invoice{}, &v)
		h.Read = v.Total
		return func() error { return doc.Update(ctx, bson.M{"$set": bson.M{"total": h.Sum()}}) }, err
	},
	"a transaction": func(ctx context.Context, invoices *mongo.Collection, h *recipetest.Holder) (func() error, error) {
		var v invoice
		doc, err := mongolock.LoadOrInsert(ctx, invoices, h.ID, h.Token, invoice{}, &v)
		h.Read = v.Total
		return func() error {
			return mongolock.WithFence(ctx, []*mongolock.Document{doc}, func(ctx context.Context) error {
				_, err := invoices.ReplaceOne(ctx, bson.M{"_id": h.ID}, invoice{h.Sum()})
				return err
			})
		}, err
	},
	"the recipe":         byHand(load),
	"the earlier recipe": byHand(earlierLoad),
}

func byHand(read func(context.Context, *mongo.Collection, string, fencelock.Token) (int64, error)) fence {
	return func(ctx context.Context, invoices *mongo.Collection, h *recipetest.Holder) (_ func() error, err error) {
		h.Read, err = read(ctx, invoices, h.ID, h.Token)
		return func() error { return setTotal(ctx, invoices, h.ID, h.Token, h.Sum()) }, err
	}
}

// earlierLoad is what users have copied from the releases without the module. Do not change it.
func earlierLoad(ctx context.Context, invoices *mongo.Collection, id string, token fencelock.Token) (int64, error) {
	var v fencedInvoice
	err := invoices.FindOneAndUpdate(ctx, bson.M{"_id": id}, bson.M{"$max": bson.M{"fence_token": token}},
		options.FindOneAndUpdate().SetUpsert(true).SetReturnDocument(options.After)).Decode(&v)
	if err != nil {
		return 0, err
	}
	if v.Token != token {
		return 0, &fencelock.StaleError{Name: id, Have: token, Want: v.Token}
	}
	return v.Total, nil
}

func TestEveryPairOfFencesSurvivesAPausedHolder(t *testing.T) {
	invoices := connect(t, nil).Collection(rand.Text())
	for a := range fences {
		for b := range fences {
			t.Run(a+" beside "+b, func(t *testing.T) { pausedHolder(t, invoices, [2]fence{fences[a], fences[b]}) })
		}
	}
}

// pausedHolder gives each holder one fence of the pair. Their tokens are consecutive.
func pausedHolder(t *testing.T, invoices *mongo.Collection, pair [2]fence) {
	writes := make(map[*recipetest.Holder]func() error)
	require.NoError(t, recipetest.Recipe{
		Creates: true,
		Insert: func(ctx context.Context, id string, n int64) error {
			_, err := invoices.InsertOne(ctx, bson.M{"_id": id, "total": n}) // without the token's field
			return err
		},
		Select: func(ctx context.Context, id string) (int64, error) { return total(ctx, invoices, id) },
		Steps: []recipetest.Step{
			func(h *recipetest.Holder) (err error) {
				writes[h], err = pair[h.Token%2](t.Context(), invoices, h)
				return err
			},
			func(h *recipetest.Holder) error { return writes[h]() },
		},
	}.Check(t.Context()))
}

func TestByHandANewDocumentSatisfiesAValidator(t *testing.T) {
	db, name := connect(t, nil), rand.Text()
	needsTotal := bson.M{"$jsonSchema": bson.M{"required": bson.A{"total"}}}
	require.NoError(t, db.CreateCollection(t.Context(), name, options.CreateCollection().SetValidator(needsTotal)))
	_, err := earlierLoad(t.Context(), db.Collection(name), t.Name(), 33)
	require.ErrorContains(t, err, "validation")
	admit(t, db.Collection(name), 33)
}

func TestByHandAWriteMayChangeNoValue(t *testing.T) {
	invoices := connect(t, nil).Collection(rand.Text())
	for range 2 {
		admit(t, invoices, 33)
		require.NoError(t, setTotal(t.Context(), invoices, t.Name(), 33, 100))
	}
}

func TestByHandTheWriteFailsAfterALostAdmission(t *testing.T) {
	invoices := connect(t, nil).Collection(rand.Text())
	ctx, id := t.Context(), t.Name()
	admit(t, invoices, 34)
	_, err := invoices.UpdateByID(ctx, id, bson.M{"$set": bson.M{"fence_token": 33}}) // as after a failover
	require.NoError(t, err)
	require.NoError(t, setTotal(ctx, invoices, id, 33, 1))
	require.ErrorIs(t, setTotal(ctx, invoices, id, 34, 10), fencelock.ErrStale)
}

func TestDeletingOrReplacingErasesTheFence(t *testing.T) {
	invoices := connect(t, nil).Collection(rand.Text())
	ctx, byID := t.Context(), bson.M{"_id": t.Name()}
	admit(t, invoices, 34)
	_, err := invoices.ReplaceOne(ctx, byID, bson.M{"total": 1})
	require.NoError(t, err)
	admit(t, invoices, 33)

	_, err = invoices.DeleteOne(ctx, byID)
	require.NoError(t, err)
	require.ErrorIs(t, setTotal(ctx, invoices, t.Name(), 33, 1), fencelock.ErrStale)
	admit(t, invoices, 32)
}

func TestATransactionLocksADocumentOnlyIfItChangesIt(t *testing.T) {
	invoices := connect(t, nil).Collection(rand.Text())
	session, err := invoices.Database().Client().StartSession()
	require.NoError(t, err)
	defer session.EndSession(t.Context())
	begin := func(token fencelock.Token) {
		require.NoError(t, session.StartTransaction())
		_, failure := load(mongo.NewSessionContext(t.Context(), session), invoices, t.Name(), token)
		require.NoError(t, failure)
	}
	admit(t, invoices, 33)
	begin(33)
	admit(t, invoices, 34)
	require.NoError(t, session.CommitTransaction(t.Context()), "although its token is stale")

	begin(35)
	brief, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err = load(brief, invoices, t.Name(), 36)
	require.True(t, mongo.IsTimeout(err), "the next holder is blocked: %v", err)
}
