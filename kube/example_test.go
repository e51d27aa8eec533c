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

// Not every write is fenced:
//
//   - An update, or a patch with resourceVersion, is fenced with Stamp.
//   - A status update of a custom resource does not store annotations. It needs Fence.Admit, and
//     then Stamp.
//   - A delete needs Stamp, and a precondition on resourceVersion. The fence is deleted with the
//     object.
//   - A patch or an apply without resourceVersion is fenced only if it sets the annotation
//     fencelock.github.io/token, and you apply manifests/policy.yaml.
//   - A create is never fenced.
//
// A tool that restores old annotations, such as kubectl rollout undo, lowers the token in the
// object. policy.yaml refuses a lower token in any write to the resources that you list in it. It
// still allows a write that leaves the annotation unchanged or removes it.
func ExampleStamp() {
	var (
		plan   kube.Object             // as you have just read it
		token  fencelock.Token         // of your lock
		update func(kube.Object) error // your client's Update
	)
	if err := kube.Stamp(plan, token); err != nil {
		log.Print(err)
		return
	}
	if err := update(plan); err != nil { // fails if the object has changed since the read
		log.Print(err)
	}
}
