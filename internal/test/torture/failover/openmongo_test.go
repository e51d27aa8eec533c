//go:build linux

// docs/mongodb.md quotes this file.

package failover

import (
	"context"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	mongolock "github.com/fencelock/fencelock/mongo"
)

// Two thirds of the TTL must outlast an election and its catch-up, which can take over 20 s.
const mongoTTL = time.Minute

func openMongoDB(uri string) (locker *mongolock.Locker, work, locks *mongo.Client, err error) {
	// By default, calls wait 30 s for a vanished primary, and can fail despite a new one.
	common := options.Client().ApplyURI(uri).SetConnectTimeout(5 * time.Second)
	if work, err = mongo.Connect(common); err != nil {
		return nil, nil, nil, err
	}
	// The Locker has its own pool, so that your work cannot starve its renewals.
	// Idle connections can die silently, so it closes them early.
	own := options.Client().SetMaxConnIdleTime(mongoTTL * 2 / 5)
	if locks, err = mongo.Connect(common, own); err != nil {
		_ = work.Disconnect(context.Background())
		return nil, nil, nil, err
	}
	collection := locks.Database("shop").Collection("locks")
	locker, err = mongolock.New(collection, fencelock.TTL(mongoTTL))
	return locker, work, locks, err
}
