// Package mongodb contains the code of the page docs/mongodb.md: a fence that is a field of the
// document that it protects.
package mongodb

import (
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/fencelock/fencelock"
)

type invoice struct {
	Total int64           `bson:"total"`
	Token fencelock.Token `bson:"fence_token"`
}

func addToInvoice(ctx context.Context, locker fencelock.Locker, db *mongo.Database, id string, amount int64) error {
	invoices := db.Collection("invoices", options.Collection().SetWriteConcern(writeconcern.Majority()))
	return fencelock.WithLock(ctx, locker, "invoices/"+id, func(ctx context.Context, token fencelock.Token) error {
		v, err := load(ctx, invoices, id, token)
		if err != nil {
			return err
		}
		return setTotal(ctx, invoices, id, token, v.Total+amount)
	})
}

// load admits the token and reads. The upsert admits it even if the document is missing.
func load(ctx context.Context, invoices *mongo.Collection, id string, token fencelock.Token) (invoice, error) {
	var v invoice
	err := invoices.FindOneAndUpdate(ctx, bson.M{"_id": id}, bson.M{"$max": bson.M{"fence_token": token}},
		options.FindOneAndUpdate().SetUpsert(true).SetReturnDocument(options.After)).Decode(&v)
	if err != nil {
		return invoice{}, err
	}
	if v.Token != token {
		return invoice{}, &fencelock.StaleError{Name: id, Have: token, Want: v.Token}
	}
	return v, nil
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
