package mongo

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

// retention is how long a document stays after it was last needed.
const retention = 24 * time.Hour

// Migrate creates the TTL index that deletes the document of a name a day after its last use. Locks
// work without the index, but then every name stays in the collection. The index never deletes a
// lock that is held, or a token that is ahead of the server's clock.
//
// Migrate needs the action createIndex. Every process may call it at its start. If you have changed
// the index's expireAfterSeconds, Migrate keeps your value, and also needs listIndexes.
func Migrate(ctx context.Context, locks *mongo.Collection) error {
	if locks == nil {
		return fmt.Errorf("fencelock: mongo.Migrate: %w", errNilCollection)
	}
	if err := createRetentionIndex(withoutSession(ctx), withOwnSettings(locks).Indexes()); err != nil {
		return fmt.Errorf("fencelock: mongo.Migrate: %w", err)
	}
	return nil
}

func createRetentionIndex(ctx context.Context, indexes mongo.IndexView) error {
	_, err := indexes.CreateOne(ctx, mongo.IndexModel{
		Keys:    bson.M{"needed": 1},
		Options: options.Index().SetExpireAfterSeconds(int32(retention.Seconds())),
	})
	if !hasCode(err, indexOptionsConflict) {
		return err
	}
	existing, listErr := indexes.ListSpecifications(ctx)
	if listErr != nil {
		return listErr
	}
	if !slices.ContainsFunc(existing, isRetentionIndex) {
		return fmt.Errorf(`the index on "needed" is no TTL index; drop it first: %w`, err)
	}
	return nil
}

func isRetentionIndex(index mongo.IndexSpecification) bool {
	return index.ExpireAfterSeconds != nil && !index.KeysDocument.Lookup("needed").IsZero()
}
