package main

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
)

// In the workload cart, a job locks one or more articles, reads how many of each have been sold,
// and writes each number back, raised by one. Jobs that overlap have no article in common.
//
// On Redis, our job reads the articles in one round trip, and writes with DoAll or UpdateAll. With
// leases, it reads in one WithFence or WithFences and writes in another, as the README's addItem
// does. For one article, we also measure a token in the row.

// shelfSize is the number of articles from which one job chooses.
const shelfSize = 400

// cart has the articles of one job, in ascending order.
type cart struct {
	ids   []int    // of the rows in SQL
	names []string // of the locks
}

// shop is a way to run the job of a cart, with the locks and the data on one client.
type shop interface {
	Sell(ctx context.Context, c cart) error
	Close() error
}

// cartJob is a locker whose Lock sells a random cart, whatever the name is.
type cartJob struct {
	shop
	articles int      // in each cart
	prefix   string   // of the names, so that no other contender has used them
	shelves  chan int // that no job has at the moment
}

// shopFor returns what opens the job of c for a cart of that size, or nil if c has no such job.
func (c contender) shopFor(articles int) func(addrs []string) (shop, error) {
	if articles == 1 {
		return c.rowShop
	}
	return c.shop
}

// openCartJob returns a job of which maxJobs can run at the same time.
func (c contender) openCartJob(addrs []string, articles int) (locker, error) {
	s, err := c.shopFor(articles)(addrs)
	if err != nil {
		return nil, err
	}
	shelves := make(chan int, maxJobs)
	for shelf := range maxJobs {
		shelves <- shelf
	}
	return cartJob{s, articles, "{" + rand.Text()[:8] + "}:article:", shelves}, nil
}

func (j cartJob) Lock(ctx context.Context, _ string) (func(context.Context) error, error) {
	shelf := <-j.shelves
	defer func() { j.shelves <- shelf }()
	return func(context.Context) error { return nil }, j.Sell(ctx, j.pick(shelf))
}

// pick returns a cart of different articles from a shelf.
func (j cartJob) pick(shelf int) (c cart) {
	for len(c.ids) < j.articles {
		if id := shelf*shelfSize + mathrand.IntN(shelfSize); !slices.Contains(c.ids, id) {
			c.ids = append(c.ids, id)
		}
	}
	slices.Sort(c.ids)
	for _, id := range c.ids {
		c.names = append(c.names, fmt.Sprintf("%s%05d", j.prefix, id))
	}
	return c
}
