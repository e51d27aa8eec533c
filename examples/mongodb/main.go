// Command mongodb is the program of the page docs/mongodb.md. It adds 100 to an invoice, on the
// server that MONGODB_URI names.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	"github.com/fencelock/fencelock"
	mongolock "github.com/fencelock/fencelock/mongo"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
)

type invoice struct {
	Total int64 `bson:"total"`
}

func addToInvoice(ctx context.Context, locker fencelock.Locker, invoices *mongo.Collection, id string, amount int64) error {
	return fencelock.WithLock(ctx, locker, "invoices/"+id, func(ctx context.Context, token fencelock.Token) error {
		var v invoice
		doc, err := mongolock.LoadOrInsert(ctx, invoices, id, token, invoice{}, &v) // shuts out all earlier holders
		if err != nil {
			return err
		}
		return doc.Update(ctx, bson.M{"$set": bson.M{"total": v.Total + amount}}) // refused after a later holder's load
	})
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	locker, work, locks, err := openMongoDB(os.Getenv("MONGODB_URI"))
	if err != nil {
		log.Fatal(err)
	}
	db := work.Database("shop")
	if err = mongolock.Migrate(ctx, db.Collection("locks")); err != nil {
		log.Fatal(err)
	}
	err = addToInvoice(ctx, locker, db.Collection("invoices"), "2026-117", 100)

	closing, stop := context.WithTimeout(context.Background(), 5*time.Second)
	defer stop()
	err = errors.Join(err, locker.Close(closing),
		locks.Disconnect(closing), work.Disconnect(closing))
	if err != nil {
		log.Fatal(err)
	}
}
