package mongo

import (
	"context"
	"errors"
	"math"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// job has loaded the invoices "a" and "b" with the token 33, and writes to a second collection.
type job struct {
	invoices, journal *mongo.Collection
	a, b              *Document
}

func newJob(t *testing.T, o *options.ClientOptions) job {
	invoices := newCollection(t, o)
	journal := invoices.Database().Collection(invoices.Name() + "journal")
	require.NoError(t, Migrate(t.Context(), journal)) // only to create it
	return job{invoices, journal, admit(t, invoices, "a", 33), admit(t, invoices, "b", 33)}
}

func (j job) run(ctx context.Context, fn func(context.Context) error) error {
	return WithFence(ctx, []*Document{j.a, j.b}, fn)
}

// write leaves the invoices alone, so only WithFence can lock them.
func (j job) write(ctx context.Context) error {
	_, err := j.journal.InsertOne(ctx, bson.M{})
	return err
}

// requireEnded checks that the invoices are free, and how many calls of write were stored.
func (j job) requireEnded(t *testing.T, writes int) {
	t.Helper()
	drainSessions(t, j.invoices)
	for _, id := range []string{"a", "b"} {
		require.NoError(t, documents{j.invoices}.Admit(testlock.Long(t), id, 99))
	}
	n, err := withOwnSettings(j.journal).CountDocuments(t.Context(), bson.M{})
	require.NoError(t, err)
	require.EqualValues(t, writes, n)
}

// drainSessions takes the recent sessions out of the client's pool. A request that reused one would
// abort its transaction, and hide that WithFence has left it open.
func drainSessions(t *testing.T, c *mongo.Collection) {
	for range 4 {
		inSession(t, c)
	}
}

// isLocked asks with a transaction, which the server refuses instead of letting it wait.
func isLocked(t *testing.T, c *mongo.Collection, id string) bool {
	drainSessions(t, c)
	ctx, session := inSession(t, c)
	require.NoError(t, session.StartTransaction())
	defer session.AbortTransaction(ctx)
	_, err := c.UpdateByID(ctx, id, set(bson.M{"probe": 1}))
	require.True(t, err == nil || hasCode(err, writeConflict), "%v", err)
	return err != nil
}

func notCalled(t *testing.T) func(context.Context) error {
	return func(context.Context) error {
		t.Error("the function was called")
		return nil
	}
}

func TestWithFence(t *testing.T) { runTransactionCases(t, shared(t)) }

func TestWithFenceOnTheOldestServer(t *testing.T) {
	skipIfShort(t)
	runTransactionCases(t, direct(testserver.StartOldMongoDBPrimary(t).Addr()))
}

func runTransactionCases(t *testing.T, o *options.ClientOptions) {
	for name, run := range map[string]func(*testing.T, job){
		"CommitsAllWritesAtOnce":           commitsAllWritesAtOnce,
		"LocksEachDocument":                locksEachDocument,
		"RefusesAfterTheVeryNextToken":     refusesAfterTheVeryNextToken,
		"RefusesALostAdmission":            refusesALostAdmission,
		"AcceptsEveryToken":                acceptsEveryToken,
		"StoresNothingAfterAFailure":       storesNothingAfterAFailure,
		"StoresNothingAfterAnIgnoredError": storesNothingAfterAnIgnoredError,
		"NeverAbortsWhileTheFunctionRuns":  neverAbortsWhileTheFunctionRuns,
		"AbortsBehindASlowWrite":           abortsBehindASlowWrite,
		"NeverCallsTheFunctionTwice":       neverCallsTheFunctionTwice,
		"WaitsForOtherTransactions":        waitsForOtherTransactions,
		"PutsTheTokenBack":                 putsTheTokenBack,
		"LetsTheFunctionDeleteADocument":   letsTheFunctionDeleteADocument,
		"ReportsACommitByTheFunction":      reportsACommitByTheFunction,
		"FencesASecondTransaction":         fencesASecondTransaction,
		"FencesASecondOneThatHasBegun":     fencesASecondOneThatHasBegun,
		"UpdatesOnlyListedDocuments":       updatesOnlyListedDocuments,
		"AdvancesTheCallersSession":        advancesTheCallersSession,
	} {
		t.Run(name, func(t *testing.T) { run(t, newJob(t, o)) })
	}
}

func commitsAllWritesAtOnce(t *testing.T, j job) {
	var kept context.Context
	require.NoError(t, j.run(t.Context(), func(ctx context.Context) error {
		kept = ctx
		require.NoError(t, j.a.Update(ctx, set(bson.M{"items": bson.A{"ink", "pen"}})))
		_, err := j.invoices.UpdateOne(ctx, bson.M{"_id": "a", "items": "pen"}, set(bson.M{"items.$": "nib"}))
		require.NoError(t, err)
		require.NotContains(t, stored(t, j.invoices, "a"), "items")
		return j.write(ctx)
	}))
	require.Equal(t, bson.M{"total": int64(0), "items": bson.A{"ink", "nib"}, tokenField: int64(33)}, stored(t, j.invoices, "a"))
	require.Error(t, j.write(kept), "a late write would not be fenced")
	require.NoError(t, j.b.Update(t.Context(), setTotal(1)), "a job may mix the two calls")
	j.requireEnded(t, 1)
}

func locksEachDocument(t *testing.T, j job) {
	require.NoError(t, j.run(t.Context(), func(context.Context) error {
		require.True(t, isLocked(t, j.invoices, "a"))
		require.True(t, isLocked(t, j.invoices, "b"))
		return nil
	}))
	require.False(t, isLocked(t, j.invoices, "a"))
}

func refusesAfterTheVeryNextToken(t *testing.T, j job) {
	successor, stale := admit(t, j.invoices, "b", 34), &fencelock.StaleError{Name: "b", Have: 33, Want: 34}
	require.Equal(t, stale, j.run(t.Context(), notCalled(t)))
	require.NoError(t, WithFence(t.Context(), []*Document{successor}, func(context.Context) error {
		require.Equal(t, stale, j.run(testlock.Long(t), notCalled(t)), "a stale holder does not compete for the document")
		return nil
	}))
	j.requireEnded(t, 0)
}

func refusesALostAdmission(t *testing.T, j job) {
	for want, replacement := range map[string]bson.M{
		"has fallen from 33 to 32": {tokenField: int64(32)},
		"has no fence_token":       {"total": int64(5)},
	} {
		_, err := j.invoices.ReplaceOne(t.Context(), byID("b"), replacement)
		require.NoError(t, err)
		require.ErrorContains(t, j.run(t.Context(), notCalled(t)), want)
		require.Equal(t, replacement, stored(t, j.invoices, "b"))
	}
	_, err := j.invoices.DeleteOne(t.Context(), byID("b"))
	require.NoError(t, err)
	require.ErrorIs(t, j.run(t.Context(), notCalled(t)), mongo.ErrNoDocuments)
}

func acceptsEveryToken(t *testing.T, j job) {
	for _, token := range []fencelock.Token{1, math.MaxInt64} {
		doc := admit(t, j.invoices, "c", token)
		require.NoError(t, WithFence(t.Context(), []*Document{doc, j.a, doc}, j.write))
		require.Equal(t, int64(token), stored(t, j.invoices, "c")[tokenField])
	}
}

func storesNothingAfterAFailure(t *testing.T, j job) {
	outer, cancel := context.WithCancel(testlock.Long(t))
	defer cancel()
	writeAnd := func(fail func() error) error {
		defer func() { assert.False(t, isLocked(t, j.invoices, "a")) }()
		return j.run(outer, func(ctx context.Context) error {
			assert.NoError(t, j.write(ctx))
			return fail()
		})
	}
	failure := errors.New("the job has failed")
	require.Same(t, failure, writeAnd(func() error { return failure }))
	require.PanicsWithValue(t, failure, func() { writeAnd(func() error { panic(failure) }) })
	var exiting sync.WaitGroup
	exiting.Go(func() { writeAnd(func() error { runtime.Goexit(); return nil }) })
	exiting.Wait()

	err := writeAnd(func() error { cancel(); return nil })
	require.ErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, ErrCommitUnknown)
	j.requireEnded(t, 0)
}

func storesNothingAfterAnIgnoredError(t *testing.T, j job) {
	require.ErrorContains(t, j.run(t.Context(), func(ctx context.Context) error {
		require.NoError(t, j.write(ctx))
		_, err := j.invoices.InsertOne(ctx, bson.M{"_id": "a"})
		require.True(t, mongo.IsDuplicateKeyError(err), "%v", err)
		require.Error(t, j.write(ctx))
		return nil
	}), "an error that the function ignored")
	j.requireEnded(t, 0)
}

func neverAbortsWhileTheFunctionRuns(t *testing.T, j job) {
	skipIfShort(t)
	outer, cancel := context.WithCancel(t.Context())
	defer cancel()
	require.ErrorIs(t, j.run(outer, func(ctx context.Context) error {
		cancel()
		time.Sleep(grace + time.Second)
		require.True(t, isLocked(t, j.invoices, "a"))
		require.NoError(t, j.write(context.WithoutCancel(ctx)))
		return nil
	}), context.Canceled)
	j.requireEnded(t, 0)
}

// The server goes on with a write whose ctx has ended, and lets the abort wait for it.
func abortsBehindASlowWrite(t *testing.T, j job) {
	skipIfShort(t)
	outer, cancel := context.WithCancel(t.Context())
	defer cancel()
	require.ErrorIs(t, j.run(outer, func(ctx context.Context) error {
		require.NoError(t, j.write(ctx))
		time.AfterFunc(500*time.Millisecond, cancel)
		_, err := j.journal.UpdateMany(ctx, bson.M{"$where": "sleep(4000) || true"}, setTotal(1))
		return err
	}), context.Canceled)
	j.requireEnded(t, 0)
}

func neverCallsTheFunctionTwice(t *testing.T, j job) {
	other, calls := admit(t, j.invoices, "other", 1), 0
	err := j.run(t.Context(), func(ctx context.Context) error {
		calls++
		require.NoError(t, j.write(ctx))
		require.NoError(t, other.Update(t.Context(), setTotal(1)))
		_, conflict := j.invoices.UpdateByID(ctx, "other", setTotal(2))
		return conflict
	})
	require.True(t, transient(err), "%v", err)
	require.Equal(t, 1, calls)
	j.requireEnded(t, 0)
}

func waitsForOtherTransactions(t *testing.T, j job) {
	var waiters sync.WaitGroup
	defer waiters.Wait()
	require.NoError(t, j.run(t.Context(), func(context.Context) error {
		for _, docs := range [][]*Document{{j.a, j.b}, {j.b, j.a}, {j.b}} {
			waiters.Go(func() { assert.NoError(t, WithFence(testlock.Long(t), docs, j.write)) })
		}
		brief, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		err := j.run(brief, notCalled(t))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, transient(err))
		return nil
	}))
	waiters.Wait()
	j.requireEnded(t, 3)
}

func putsTheTokenBack(t *testing.T, j job) {
	replace := func(fields bson.M) error {
		return j.run(t.Context(), func(ctx context.Context) error {
			_, err := j.invoices.ReplaceOne(ctx, byID("b"), fields)
			return err
		})
	}
	require.ErrorIs(t, replace(bson.M{tokenField: 34}), fencelock.ErrStale)
	for i, fields := range []bson.M{{}, {tokenField: 0}, {tokenField: int64(32)}, {tokenField: nil}, {tokenField: "34"}} {
		fields["total"] = int64(i)
		require.NoError(t, replace(fields))
		require.Equal(t, bson.M{"total": int64(i), tokenField: int64(33)}, stored(t, j.invoices, "b"))
	}
}

func letsTheFunctionDeleteADocument(t *testing.T, j job) {
	require.NoError(t, j.run(t.Context(), func(ctx context.Context) error {
		_, err := j.invoices.DeleteOne(ctx, byID("a"))
		return err
	}))
	require.ErrorIs(t, j.invoices.FindOne(t.Context(), byID("a")).Err(), mongo.ErrNoDocuments)
}

func reportsACommitByTheFunction(t *testing.T, j job) {
	for _, end := range []func(*mongo.Session, context.Context) error{(*mongo.Session).CommitTransaction, (*mongo.Session).AbortTransaction} {
		err := j.run(t.Context(), func(ctx context.Context) error { return end(mongo.SessionFromContext(ctx), ctx) })
		require.ErrorContains(t, err, "has ended the transaction itself")
	}
}

func restartTransaction(ctx context.Context, t *testing.T) {
	session := mongo.SessionFromContext(ctx)
	require.NoError(t, session.CommitTransaction(ctx))
	require.NoError(t, session.StartTransaction())
}

func fencesASecondTransaction(t *testing.T, j job) {
	require.ErrorIs(t, j.run(t.Context(), func(ctx context.Context) error {
		restartTransaction(ctx, t)
		admit(t, j.invoices, "b", 34)
		return j.write(ctx)
	}), fencelock.ErrStale)
	require.EqualValues(t, 34, stored(t, j.invoices, "b")[tokenField])
	j.requireEnded(t, 0)
}

// The snapshot of the second transaction does not show the successor.
func fencesASecondOneThatHasBegun(t *testing.T, j job) {
	require.ErrorIs(t, j.run(t.Context(), func(ctx context.Context) error {
		restartTransaction(ctx, t)
		require.NoError(t, j.write(ctx))
		admit(t, j.invoices, "b", 34)
		return nil
	}), fencelock.ErrStale)
	j.requireEnded(t, 0)
}

func updatesOnlyListedDocuments(t *testing.T, j job) {
	require.NoError(t, WithFence(t.Context(), []*Document{j.a}, func(ctx context.Context) error {
		require.ErrorIs(t, j.b.Update(ctx, setTotal(1)), errTransaction)
		require.ErrorIs(t, documents{j.invoices}.Admit(ctx, "a", 33), errTransaction)
		_, other := inSession(t, j.invoices)
		require.NoError(t, other.StartTransaction())
		require.ErrorIs(t, j.a.Update(mongo.NewSessionContext(ctx, other), setTotal(1)), errTransaction)
		return j.a.Update(ctx, setTotal(1))
	}))
}

func advancesTheCallersSession(t *testing.T, j job) {
	ctx, session := inSession(t, j.invoices)
	require.NoError(t, j.a.Update(ctx, setTotal(1)))
	before := *session.OperationTime()
	require.NoError(t, j.run(ctx, j.write))
	require.True(t, session.OperationTime().After(before))
}

func TestWithFenceAddsTwoRequestsForEachDocumentAndADurableCommit(t *testing.T) {
	var client spy
	j := newJob(t, client.on(unsuitable(testserver.SharedMongoDB(t).Addr())))
	before := len(client.commands())
	require.NoError(t, j.run(t.Context(), func(ctx context.Context) error {
		return errors.Join(j.write(ctx), j.journal.FindOne(ctx, bson.M{}).Err())
	}))
	require.Equal(t, []string{"update", "update", "insert", "find", "update", "update", "durable commitTransaction"},
		client.commands()[before:])
	j.requireEnded(t, 1)
}

func TestWithFenceRefusesBadArgumentsBeforeItSends(t *testing.T) {
	var client spy
	ctx, j, fn := t.Context(), newJob(t, client.on(shared(t))), notCalled(t)
	before := client.commands()
	nested, session := inSession(t, j.invoices)
	require.NoError(t, session.StartTransaction())
	ended, cancel := context.WithCancel(ctx)
	cancel()
	for want, err := range map[string]error{
		"the function is nil":   j.run(ctx, nil),
		"cannot be nested":      j.run(nested, fn),
		"context canceled":      j.run(ended, fn),
		"without a document":    WithFence(ctx, nil, fn),
		"document 0 is nil":     WithFence(ctx, []*Document{nil}, fn),
		"has admitted no token": WithFence(ctx, []*Document{j.a, {}}, fn),
		"different clients":     WithFence(ctx, []*Document{j.a, newJob(t, shared(t)).a}, fn),
	} {
		require.ErrorContains(t, err, want)
	}
	require.Equal(t, before, client.commands())
}

func TestWithFenceRefusesAStandaloneServer(t *testing.T) {
	skipIfShort(t)
	for _, server := range []*testserver.MongoDB{testserver.StartMongoDB(t), testserver.StartOldMongoDB(t)} {
		require.ErrorContains(t, newJob(t, direct(server.Addr())).run(t.Context(), notCalled(t)), "need a replica set")
	}
}
