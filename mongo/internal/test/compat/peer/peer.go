// Package peer opens package mongo for the root module's package peer. The tests build it in the
// tree of the last release, so it may use only that release's API.
package peer

import (
	"context"
	"sync"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	mongolock "github.com/fencelock/fencelock/mongo"
)

// Write stores a value in a loaded document.
type Write func(ctx context.Context, doc *mongolock.Document, value string) error

type content struct{ Value string }

// Update is the Write that every release has.
func Update(ctx context.Context, doc *mongolock.Document, value string) error {
	return doc.Update(ctx, bson.M{"$set": content{value}})
}

// Open takes the server and the database from Config.Addrs. The peer's Admit loads a document, and
// its Put passes the one that was last loaded under that name to write.
func Open(write Write) peer.Open {
	return func(c peer.Config, b *peer.Backend) error {
		client, err := mongo.Connect(options.Client().SetHosts(c.Addrs[:1]).SetDirect(true))
		if err != nil {
			return err
		}
		b.Closers = append(b.Closers, func() { _ = client.Disconnect(context.Background()) })
		db := client.Database(c.Addrs[1])
		locks, data := db.Collection("locks"), db.Collection("data")

		var loaded sync.Map
		b.Migrate = func(ctx context.Context) error { return mongolock.Migrate(ctx, locks) }
		b.Fence = func(ctx context.Context, name string, t fencelock.Token, _ bool) error {
			doc, failed := mongolock.LoadOrInsert(ctx, data, name, t, content{}, new(content))
			loaded.Store(name, doc)
			return failed
		}
		b.Write = func(ctx context.Context, r peer.Request) error {
			doc, _ := loaded.Load(r.Name)
			return write(ctx, doc.(*mongolock.Document), r.Value)
		}
		b.Read = func(ctx context.Context, name string) (string, error) {
			var stored content
			failed := data.FindOne(ctx, bson.M{"_id": name}).Decode(&stored)
			return stored.Value, failed
		}
		b.Locker, err = mongolock.New(locks, c.Options()...)
		return err
	}
}
