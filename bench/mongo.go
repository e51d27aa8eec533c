package main

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/test/testserver"
	mongolock "github.com/fencelock/fencelock/mongo"
)

func init() {
	starters["mongo"] = func(m *machine) server {
		hosts := []string{testserver.StartMongoDBPrimary(m).Addr()}
		return server{hosts: hosts, missing: prepareMongo(hosts)}
	}
	register(
		contender{who: "fencelock/mongo", kind: "mongo", open: ourMongo, store: openMongoStore},
		contender{who: "mongo findOneAndUpdate by hand", kind: "mongo", peer: true, open: openMongoLeases, store: openMongoStore},
	)
}

// collection has a client of its own, with the write concern that package mongo forces.
type collection struct{ *mongo.Collection }

func openCollection(addrs []string, name string, opts ...*options.ClientOptions) (collection, error) {
	durable := &writeconcern.WriteConcern{W: writeconcern.WCMajority, Journal: new(true)}
	opts = append(opts, options.Client().SetHosts(addrs).SetDirect(true).SetWriteConcern(durable))
	client, err := mongo.Connect(opts...)
	if err != nil {
		return collection{}, err
	}
	return collection{client.Database("bench").Collection(name)}, nil
}

func (c collection) Close() error { return c.Database().Client().Disconnect(context.Background()) }

func prepareMongo(addrs []string) error {
	locks, err := openCollection(addrs, "locks")
	if err != nil {
		return err
	}
	ctx, counters := context.Background(), make([]bson.M, maxJobs)
	for row := range counters {
		counters[row] = bson.M{"_id": row, "n": 0}
	}
	_, err = locks.Database().Collection("counter").InsertMany(ctx, counters)
	return errors.Join(err, mongolock.Migrate(ctx, locks.Collection), locks.Close())
}

func ourMongo(addrs []string) (locker, error) {
	locks, err := openCollection(addrs, "locks")
	if err != nil {
		return nil, err
	}
	l, err := mongolock.New(locks.Collection)
	return ours{l, locks.Close}, err
}

// mongoLeases is the counterpart of leaseTable: one durable write to acquire, and one to release.
// It uses the client's clock, and has no token, no renewal and no second index.
type mongoLeases struct{ collection }

// mongoPoll is the pause of its waiters. With 1 ms, as in SQL, their polls slow the holder down.
const mongoPoll = 10 * time.Millisecond

func openMongoLeases(addrs []string) (locker, error) {
	c, err := openCollection(addrs, "leases")
	return mongoLeases{c}, err
}

func (l mongoLeases) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	owner := rand.Text()
	for {
		// A request that is cancelled may still take the lease, and nothing here would undo that.
		err := l.FindOneAndUpdate(context.WithoutCancel(ctx),
			bson.M{"_id": name, "expires": bson.M{"$lt": time.Now()}},
			bson.M{"$set": bson.M{"owner": owner, "expires": time.Now().Add(30 * time.Second)}},
			options.FindOneAndUpdate().SetUpsert(true).SetReturnDocument(options.After)).Err()
		if err == nil {
			return func(ctx context.Context) error { return l.release(ctx, name, owner) }, nil
		}
		if !mongo.IsDuplicateKeyError(err) {
			return nil, err
		}
		if err = backoff.Sleep(ctx, mongoPoll); err != nil {
			return nil, err
		}
	}
}

func (l mongoLeases) release(ctx context.Context, name, owner string) error {
	result, err := l.DeleteOne(ctx, bson.M{"_id": name, "owner": owner})
	if err == nil && result.DeletedCount == 0 {
		return errors.New("the lease was lost before its release")
	}
	return err
}

// mongoStore adds 1 to the number in a document, with a read and a write. Like a row in
// rowtoken.go, a document admits the tokens of all names.
type mongoStore struct{ collection }

type mongoCounter struct{ N int64 }

func (c mongoCounter) increment() bson.M { return bson.M{"$set": mongoCounter{c.N + 1}} }

func openMongoStore(addrs []string) (store, error) {
	c, err := openCollection(addrs, "counter")
	return mongoStore{c}, err
}

func (s mongoStore) Update(ctx context.Context, it item) error {
	var counter mongoCounter
	if err := s.FindOne(ctx, bson.M{"_id": it.row}).Decode(&counter); err != nil {
		return err
	}
	_, err := s.UpdateByID(ctx, it.row, counter.increment())
	return err
}

func (s mongoStore) UpdateFenced(ctx context.Context, it item, token fencelock.Token) error {
	var counter mongoCounter
	doc, err := mongolock.Load(ctx, s.Collection, it.row, token, &counter)
	if err != nil {
		return err
	}
	return doc.Update(ctx, counter.increment())
}
