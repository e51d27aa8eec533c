package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

func TestTheJobStopsWhenItsLockIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // with a fake clock, the test does not wait
		server := mem.NewServer()
		locker, _ := mem.New(server, fencelock.TTL(time.Second))
		defer locker.Close(t.Context())
		time.AfterFunc(time.Second, func() { server.Expire(name) }) // while the job waits for the supplier
		save := func(context.Context, fencelock.Token, int) error { return nil }
		if got := outcome(copyPrice(t.Context(), locker, save)); !strings.HasPrefix(got, "not saved") {
			t.Error(got)
		}
	})
}
