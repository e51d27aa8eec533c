package miniredis

import (
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

// A program that checks at start-up, or lists its locks, must still start in its tests.
func TestCheckAndListRun(t *testing.T) {
	newClient := func() *goredis.Client {
		_, client := new(scripts).start(t)
		require.NoError(t, client.Set(t.Context(), "fencelock/data", "x", 0).Err())
		return client
	}
	one, err := redis.New(newClient())
	testlock.Open(t, one, err)
	three, err := redlock.New([]goredis.UniversalClient{newClient(), newClient(), newClient()}, redlock.NodeTimeout(20*time.Second))
	testlock.Open(t, three, err)

	for _, l := range []interface {
		fencelock.Checker
		fencelock.Lister
	}{one, three} {
		testlock.Acquire(t, l, "n")
		var names []string
		for e, listErr := range l.List(testlock.Long(t), "") {
			require.NoError(t, listErr)
			names = append(names, e.Name)
		}
		require.Equal(t, []string{"n"}, names)

		findings, checkErr := l.Check(testlock.Long(t))
		require.NoError(t, checkErr)
		require.NotEmpty(t, findings)
		for _, f := range findings {
			require.NotEqual(t, fencelock.LevelFailure, f.Level, f)
		}
	}
}
