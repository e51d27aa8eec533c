package kube_test

import (
	"context"
	"log"
	"net/http"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/kube"
)

// One pod of the namespace "shop" at a time runs a job.
func Example() {
	var ( // from your rest.Config of client-go
		client *http.Client // rest.HTTPClientFor(config)
		host   string       // config.Host
	)
	locker, err := kube.New(client, host, "shop")
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		locker.Close(closing)
	}()

	reindex := func(_ context.Context, token fencelock.Token) error {
		log.Println("working with token", token) // give it to Stamp, or to the fence of your store
		return nil
	}
	if err = fencelock.WithLock(context.Background(), locker, "reindex", reindex); err != nil {
		log.Print(err)
	}
}
