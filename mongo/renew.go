package mongo

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/fencelock/fencelock/internal/lease"
)

// maxBatch is how many leases one request renews. They share their fate: a request that times out
// confirms none of them, and it waits for each document that a transaction has locked. So within a
// batch, a stuck lease does delay the others, which is why New demands a collection of its own.
const maxBatch = 100

var errUnconfirmed = errors.New("the server has not confirmed the renewal")

// Renew implements lease.Driver. The batches run concurrently, because the server gives each
// request only one thread.
func (d driver) Renew(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
	var batches sync.WaitGroup
	for start := 0; start < len(rs); start += maxBatch {
		end := min(start+maxBatch, len(rs))
		batches.Go(func() {
			sent := time.Now()
			failures, err := d.renewBatch(ctx, rs[start:end])
			for i := start; i < end; i++ {
				if errs[i] = cmp.Or(err, failures[rs[i].Attempt]); errs[i] == nil {
					gs[i].Since = sent
				}
			}
		})
	}
	batches.Wait()
}

// renewBatch renews leases that have the same TTL. It returns why single ones were not renewed, by
// attempt, or an error that concerns them all.
func (d driver) renewBatch(ctx context.Context, rs []lease.Request) (failures map[string]error, err error) {
	var ids, attempts bson.A
	for _, r := range rs {
		ids, attempts = append(ids, idOf(r.Key)), append(attempts, r.Attempt)
	}
	// The two lists need no pairing, because an attempt can own only its own key.
	held := bson.M{"_id": bson.M{"$in": ids}, "owner": bson.M{"$in": attempts}, "$expr": isTaken}
	stamp := rand.Text()
	result, err := d.locks.UpdateMany(withoutSession(ctx), held, renewUpdate(rs[0].TTL, stamp))
	if err != nil {
		return nil, err
	}
	if result.MatchedCount == int64(len(rs)) {
		return nil, nil
	}

	// The reply has only a count. The stamp shows which records the acknowledged write has changed.
	records := make(map[string]record)
	for rec, err := range d.find(ctx, bson.M{"_id": bson.M{"$in": ids}}) {
		if err != nil {
			return nil, err
		}
		records[rec.Key] = rec
	}
	failures = make(map[string]error)
	for _, r := range rs {
		switch rec := records[r.Key]; {
		case rec.Owner != r.Attempt || !rec.taken():
			failures[r.Attempt] = rec.lossOf(r.Attempt)
		case rec.Renewal != stamp: // a late renewal has overwritten it
			failures[r.Attempt] = errUnconfirmed
		}
	}
	return failures, nil
}
