package redlock

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	ourredis "github.com/fencelock/fencelock/redis"
)

// Open connections stay logged in. The test takes 10 s, because it needs the real idle limit.
func TestAQuietLockOutlivesAChangedPassword(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e := start(t, 3)
	var nodes []redis.UniversalClient
	for i, s := range e {
		s.Do("ACL", "SETUSER", "app", "on", ">old", "~*", "&*", "+@all")
		o := redis.Options{Addr: s.Addr(), Username: "app", Password: "old", ReadTimeout: patience}
		if i == 0 { // the limits of the other nodes count, too
			o.ConnMaxIdleTime = -1
		}
		client := ourredis.NewClient(&o)
		t.Cleanup(func() { _ = client.Close() })
		nodes = append(nodes, client)
	}
	renewals := make(chan error, 100)
	l := open(t, nodes, fencelock.TTL(45*time.Second), fencelock.Holder(""),
		fencelock.Observe(func(_ context.Context, event fencelock.Event) {
			if event.Kind == fencelock.EventRenew {
				renewals <- event.Err
			}
		}))
	acquire(t, l, "n")
	e.eventuallyHeld(t, "n")
	for _, s := range e {
		s.Do("ACL", "SETUSER", "app", "<old", ">new")
		defer s.Do("ACL", "SETUSER", "app", ">old") // for Close
	}
	require.NoError(t, <-renewals)
}
