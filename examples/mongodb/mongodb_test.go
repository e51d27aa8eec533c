package mongodb

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/examples/internal/recipetest"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/mem"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func TestMongoDB(t *testing.T) {
	if testing.Short() {
		t.Skip("needs mongod: make test-long runs it")
	}
	addr := startReplicaSet(t)
	t.Run("a job is two requests to a majority", func(t *testing.T) { twoRequests(t, addr) })
	invoices := connect(t, addr, nil).Database("shop").Collection("invoices")
	for name, test := range map[string]func(*testing.T, *mongo.Collection){
		"the recipe survives a paused holder":             pausedHolder,
		"the latest of concurrent creators wins":          concurrentCreators,
		"a write may change no value":                     unchangedValue,
		"the write fails after a lost admission":          lostAdmission,
		"deleting or replacing erases the fence":          erasedFence,
		"a transaction locks a document if it changes it": inTransaction,
	} {
		t.Run(name, func(t *testing.T) { test(t, invoices) })
	}
}

func connect(t *testing.T, addr string, monitor *event.CommandMonitor) *mongo.Client {
	client, err := mongo.Connect(options.Client().ApplyURI("mongodb://" + addr + "/?directConnection=true&w=1").SetMonitor(monitor))
	require.NoError(t, err)
	t.Cleanup(func() { client.Disconnect(context.WithoutCancel(t.Context())) })
	return client
}

// startReplicaSet starts a set with one member. A standalone server has no transactions.
func startReplicaSet(t *testing.T) (addr string) {
	addr = testserver.StartMongoDB(t, "--replSet=test").Addr()
	admin := connect(t, addr, nil).Database("admin")
	config := bson.M{"_id": "test", "members": bson.A{bson.M{"_id": 0, "host": addr}}}
	require.NoError(t, admin.RunCommand(t.Context(), bson.M{"replSetInitiate": config}).Err())
	testlock.Eventually(t, func() bool {
		hello, err := admin.RunCommand(t.Context(), bson.M{"hello": 1}).Raw()
		return err == nil && hello.Lookup("isWritablePrimary").Boolean()
	}, "the member becomes primary")
	return addr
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

func twoRequests(t *testing.T, addr string) {
	var requests []string
	db := connect(t, addr, &event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		w, _ := e.Command.Lookup("writeConcern", "w").StringValueOK()
		requests = append(requests, e.CommandName+" "+w)
	}}).Database("shop")
	locker, err := mem.New(mem.NewServer())
	testlock.Open(t, locker, err)
	require.NoError(t, addToInvoice(t.Context(), locker, db, "job", 3))
	require.Equal(t, []string{"findAndModify majority", "update majority"}, requests)
	require.NoError(t, addToInvoice(t.Context(), locker, db, "job", 4))
	got, err := total(t.Context(), db.Collection("invoices"), "job")
	require.NoError(t, err)
	require.EqualValues(t, 7, got)
}

func pausedHolder(t *testing.T, invoices *mongo.Collection) {
	ctx := t.Context()
	require.NoError(t, recipetest.Recipe{
		Creates: true,
		Insert: func(ctx context.Context, id string, n int64) error {
			_, err := invoices.InsertOne(ctx, bson.M{"_id": id, "total": n}) // without the token's field
			return err
		},
		Select: func(ctx context.Context, id string) (int64, error) { return total(ctx, invoices, id) },
		Steps: []recipetest.Step{
			func(h *recipetest.Holder) error {
				v, err := load(ctx, invoices, h.ID, h.Token)
				h.Read = v.Total
				return err
			},
			func(h *recipetest.Holder) error { return setTotal(ctx, invoices, h.ID, h.Token, h.Sum()) },
		},
	}.Check(ctx))
}

// The server retries an upsert that loses the race for an _id, so nobody sees a duplicate key.
func concurrentCreators(t *testing.T, invoices *mongo.Collection) {
	const latest fencelock.Token = 8
	for round := range 30 {
		id := fmt.Sprint("new/", round)
		var holders sync.WaitGroup
		for token := fencelock.Token(1); token <= latest; token++ {
			holders.Go(func() {
				_, err := load(t.Context(), invoices, id, token)
				if err != nil && (token == latest || !errors.Is(err, fencelock.ErrStale)) {
					t.Error(err)
				}
			})
		}
		holders.Wait()
		_, err := load(t.Context(), invoices, id, 1)
		require.Equal(t, &fencelock.StaleError{Name: id, Have: 1, Want: latest}, err)
	}
}

func unchangedValue(t *testing.T, invoices *mongo.Collection) {
	for range 2 {
		admit(t, invoices, 33)
		require.NoError(t, setTotal(t.Context(), invoices, t.Name(), 33, 100))
	}
}

func lostAdmission(t *testing.T, invoices *mongo.Collection) {
	ctx, id := t.Context(), t.Name()
	admit(t, invoices, 34)
	_, err := invoices.UpdateByID(ctx, id, bson.M{"$set": bson.M{"fence_token": 33}}) // as after a failover
	require.NoError(t, err)
	require.NoError(t, setTotal(ctx, invoices, id, 33, 1))
	require.ErrorIs(t, setTotal(ctx, invoices, id, 34, 10), fencelock.ErrStale)
}

func erasedFence(t *testing.T, invoices *mongo.Collection) {
	ctx, byID := t.Context(), bson.M{"_id": t.Name()}
	admit(t, invoices, 34)
	_, err := invoices.ReplaceOne(ctx, byID, bson.M{"total": 1})
	require.NoError(t, err)
	admit(t, invoices, 33)

	_, err = invoices.DeleteOne(ctx, byID)
	require.NoError(t, err)
	require.ErrorIs(t, setTotal(ctx, invoices, t.Name(), 33, 1), fencelock.ErrStale)
	admit(t, invoices, 32)
	var seen bson.M
	require.NoError(t, invoices.FindOne(ctx, byID).Decode(&seen))
	require.Equal(t, bson.M{"_id": t.Name(), "fence_token": int64(32)}, seen)
}

func inTransaction(t *testing.T, invoices *mongo.Collection) {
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
