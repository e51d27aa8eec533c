package mongo

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// losingCommitReplies leads through a proxy that calls lose instead of passing on the replies to
// the first n commits.
func losingCommitReplies(t *testing.T, n int64, lose func(testserver.ProxyLink)) *options.ClientOptions {
	var commits atomic.Int64
	proxy := testserver.NewFilteringProxy(t, testserver.SharedMongoDB(t).Addr(), readMessage, func(link testserver.ProxyLink) testserver.Filter {
		var afterCommit atomic.Bool // requests and replies alternate
		return func(_ testserver.Direction, message []byte) []byte {
			if afterCommit.Swap(bytes.Contains(message, []byte("commitTransaction"))) && commits.Add(1) <= n {
				lose(link)
				return nil
			}
			return message
		}
	})
	t.Cleanup(func() { require.Positive(t, commits.Load()) })
	return direct(proxy.Addr())
}

func TestWithFenceSurvivesOneLostReplyToTheCommit(t *testing.T) {
	j := newJob(t, losingCommitReplies(t, 1, testserver.ProxyLink.Cut).SetRetryWrites(false))
	require.NoError(t, j.run(testlock.Long(t), j.write))
	j.requireEnded(t, 1)
}

// The client itself sends the commit only twice.
func TestWithFenceSurvivesTwoLostRequestsToCommit(t *testing.T) {
	j := newJob(t, shared(t).SetAppName(t.Name()))
	failCommands(t, 2, "commitTransaction", bson.M{"closeConnection": true})
	require.NoError(t, j.run(testlock.Long(t), j.write))
	require.False(t, isLocked(t, j.invoices, "a"))
	j.requireEnded(t, 1)
}

// The first request has committed, so the label of the last error would make the job run twice.
func TestARefusedRepeatOfTheCommitLeavesItUnknown(t *testing.T) {
	commits := 0
	refuseThird := &event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		if e.CommandName != "commitTransaction" {
			return
		}
		if commits++; commits == 3 {
			failCommands(t, 1, "commitTransaction",
				bson.M{"errorCode": noSuchTransaction, "errorLabels": bson.A{"TransientTransactionError"}})
		}
	}}
	j := newJob(t, losingCommitReplies(t, 2, testserver.ProxyLink.Cut).SetAppName(t.Name()).SetMonitor(refuseThird))
	err := j.run(testlock.Long(t), j.write)
	require.ErrorIs(t, err, ErrCommitUnknown)
	require.False(t, transient(err), "%v", err)
	require.Equal(t, 3, commits)
	j.requireEnded(t, 1)
}

func TestACommitThatExceedsTheClientsTimeoutIsNotRepeated(t *testing.T) {
	skipIfShort(t)
	j := newJob(t, losingCommitReplies(t, 1, func(testserver.ProxyLink) {}).SetTimeout(5*time.Second))
	require.ErrorIs(t, j.run(context.WithoutCancel(t.Context()), j.write), ErrCommitUnknown)
	j.requireEnded(t, 1)
}

func TestACommitWhoseRepliesAreAllLostIsUnknown(t *testing.T) {
	j := newJob(t, losingCommitReplies(t, 1000, testserver.ProxyLink.Cut))
	err := j.run(testlock.Long(t), j.write)
	require.ErrorIs(t, err, ErrCommitUnknown)
	require.False(t, transient(err), "the caller's loop would repeat the job")
	j.requireEnded(t, 1)
}

func TestACommitThatHangsEndsAfterTheCtx(t *testing.T) {
	skipIfShort(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	j := newJob(t, losingCommitReplies(t, 1, func(testserver.ProxyLink) { cancel() }))
	err := j.run(ctx, j.write)
	require.ErrorIs(t, err, ErrCommitUnknown)
	require.ErrorIs(t, err, context.Canceled)
	j.requireEnded(t, 1)
}

func TestACommitWithoutAMajorityIsUnknown(t *testing.T) {
	j := newJob(t, shared(t).SetAppName(t.Name()))
	failCommands(t, 2, "commitTransaction", bson.M{"writeConcernError": bson.M{"code": primarySteppedDown, "errmsg": "stepped down"}})
	require.ErrorIs(t, j.run(t.Context(), j.write), ErrCommitUnknown)
}

func TestARefusedCommitIsNotUnknown(t *testing.T) {
	killer := connect(t, shared(t))
	j := newJob(t, shared(t).SetMonitor(&event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		if e.CommandName == "commitTransaction" {
			admin(t, killer, "killSessions", bson.A{e.Command.Lookup("lsid")}, nil)
		}
	}}))
	err := j.run(t.Context(), j.write)
	require.True(t, transient(err), "%v", err)
	require.NotErrorIs(t, err, ErrCommitUnknown)
	j.requireEnded(t, 0)
}

func TestTheCtxOfWithFenceMayEndAtAnyRequest(t *testing.T) {
	const write, commit = 3, 6 // their places among the requests
	for last := 1; last <= commit; last++ {
		outer, cancel := context.WithCancel(t.Context())
		defer cancel()
		requests, called := 0, false
		j := newJob(t, shared(t).SetMonitor(&event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
			if e.Command.Lookup("autocommit").IsZero() { // not in a transaction
				return
			}
			if requests++; requests == last {
				cancel()
			}
		}}))
		err := j.run(outer, func(ctx context.Context) error { called = true; return j.write(ctx) })
		require.Equal(t, last >= write, called)
		if last == commit {
			require.NoError(t, err)
			j.requireEnded(t, 1)
		} else {
			require.ErrorIs(t, err, context.Canceled)
			j.requireEnded(t, 0)
		}
	}
}

func TestWithFenceKeepsTheClientsTimeoutInAnOutage(t *testing.T) {
	skipIfShort(t)
	proxy := testserver.NewProxy(t, testserver.SharedMongoDB(t).Addr())
	ctx, j := testlock.Long(t), newJob(t, direct(proxy.Addr()).SetServerSelectionTimeout(2*time.Second))
	proxy.Cut()
	for range 2 { // the first call finds a broken connection, and the second no server
		require.Error(t, j.run(ctx, notCalled(t)))
		require.NoError(t, ctx.Err())
	}
}

func init() { testserver.RegisterWorker("transaction", holdTransaction) }

// holdTransaction writes in WithFence, waits there for a line, and prints the result.
func holdTransaction(args []string, in io.Reader, out io.Writer) error {
	client, err := mongo.Connect(direct(args[0]))
	if err != nil {
		return err
	}
	db := client.Database(database)
	j := job{invoices: db.Collection(args[1]), journal: db.Collection(args[2])}
	doc, err := Load(context.Background(), j.invoices, "a", 33, new(invoice))
	if err != nil {
		return err
	}
	fmt.Fprintln(out, WithFence(context.Background(), []*Document{doc}, func(ctx context.Context) error {
		fmt.Fprintln(out, j.write(ctx))
		fmt.Fscanln(in)
		j.write(ctx) // a careless function, which ignores the error
		return nil
	}))
	return nil
}

func TestAStoppedHolderBlocksUntilTheServersLimitAndStoresNothing(t *testing.T) {
	skipIfShort(t)
	for name, start := range map[string]func(testing.TB) *testserver.MongoDB{
		"newest": testserver.StartMongoDBPrimary, "oldest": testserver.StartOldMongoDBPrimary,
	} {
		t.Run(name, func(t *testing.T) {
			addr := start(t).Addr()
			j := newJob(t, direct(addr))
			admin(t, j.invoices.Database(), "setParameter", 1, bson.M{"transactionLifetimeLimitSeconds": 8})
			holder := testserver.StartWorker(t, "transaction", addr, j.invoices.Name(), j.journal.Name())
			require.Equal(t, "<nil>", holder.Line())
			holder.Pause()

			brief, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			err := documents{j.invoices}.Admit(brief, "a", 34)
			require.True(t, mongo.IsTimeout(err), "the next holder must wait: %v", err)
			require.NoError(t, documents{j.invoices}.Admit(testlock.Long(t), "a", 34))

			holder.Resume()
			holder.Send("")
			require.Contains(t, holder.Line(), "by its time limit")
			holder.Wait()
			j.requireEnded(t, 0)
		})
	}
}
