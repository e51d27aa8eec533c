package main

import (
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
)

// This file has the fence without the module. The collection needs the write concern majority.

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
