package main

import (
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
)

// This file has the fence without the module. For version 1 of the driver, remove "/v2" from the
// imports. Such code and the module can work on the same documents at the same time. The limits in
// docs/mongodb.md#the-fence apply, and so do these rules:
//
//   - Give the collection the write concern majority. With w:1, a failover can undo an admission or
//     a confirmed write.
//   - Call load before you write, and require an equal token. A filter with $lte still matches
//     after an admission was undone, so an update can be lost. Such a filter also misses a document
//     that has no fence_token.
//   - Test MatchedCount. ModifiedCount is also 0 if the document already has the new values.
//   - Upsert by _id. Concurrent upserts by a field without a unique index can create two documents,
//     each with its own fence. So can an _id that is a bson.M with several keys, because their
//     order is random. Use a bson.D or a struct.
//   - Put the fields that a validator or a unique index needs into $setOnInsert.
//   - Use $set with single fields. Nothing refuses a change of fence_token, so a $set of a new
//     fencedInvoice resets the fence to 0.
//   - Do not use this code in a transaction. MongoDB does not lock a document for a transaction
//     whose write leaves it unchanged, so a stale holder could still commit.
//   - With version 1 of the driver, run this code on your own client, and open a client of version 2
//     for the locks only. Version 2 silently damages the types of version 1: it stores a Decimal128
//     as {}, and an ObjectID as binary data.
//   - Leave fence_token out of the structs that you write through the module, because it refuses
//     every update of that field.

type fencedInvoice struct {
	Total int64           `bson:"total"`
	Token fencelock.Token `bson:"fence_token"`
}

// load admits the token and reads the total.
func load(ctx context.Context, invoices *mongo.Collection, id string, token fencelock.Token) (int64, error) {
	var v fencedInvoice
	err := invoices.FindOneAndUpdate(ctx, bson.M{"_id": id},
		bson.M{"$max": bson.M{"fence_token": token}, "$setOnInsert": bson.M{"total": 0}},
		options.FindOneAndUpdate().SetUpsert(true).SetReturnDocument(options.After)).Decode(&v)
	if err != nil {
		return 0, err
	}
	if v.Token != token {
		return 0, &fencelock.StaleError{Name: id, Have: token, Want: v.Token}
	}
	return v.Total, nil
}

// setTotal writes if the document still has the token that load has admitted. It never upserts.
func setTotal(ctx context.Context, invoices *mongo.Collection, id string, token fencelock.Token, total int64) error {
	r, err := invoices.UpdateOne(ctx, bson.M{"_id": id, "fence_token": token}, bson.M{"$set": bson.M{"total": total}})
	if err != nil {
		return err
	}
	if r.MatchedCount == 0 {
		return fmt.Errorf("invoice %s is gone, or does not have token %d: %w", id, token, fencelock.ErrStale)
	}
	return nil
}
