package migrating

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestCheckTellsWhetherTheOldAccountSuffices(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t)
	const oldKeysOnly = "~locks:* &locks:* +@all -@dangerous +info"
	for user, tc := range map[string]struct {
		acl, prefix string
		works       bool
	}{
		"few-commands":   {"~* +@read +@write +@scripting +@connection", "fencelock/", false},
		"default-prefix": {oldKeysOnly, "fencelock/", false},
		"empty-prefix":   {oldKeysOnly, "", false},
		"same-prefix":    {oldKeysOnly, "locks:", true},
		"longer-prefix":  {oldKeysOnly, "locks:fencelock/", true},
	} {
		t.Run(user, func(t *testing.T) {
			server.Do(strings.Fields("ACL SETUSER " + user + " on >password " + tc.acl)...)
			ctx, c := t.Context(), goredis.NewClient(&goredis.Options{Addr: server.Addr(), Username: user, Password: "password"})
			t.Cleanup(func() { require.NoError(t, c.Close()) })
			nothing := func(context.Context, fencelock.Token) error { return nil }
			require.NoError(t, withOld(ctx, oldLibraries["redislock"](c, time.Minute), nil, "locks:report", nothing))

			locker := newLocker(t, c, fencelock.Prefix(tc.prefix))
			findings, err := locker.Check(ctx)
			require.NoError(t, err)
			failed := slices.ContainsFunc(findings, func(f fencelock.Finding) bool { return f.Level == fencelock.LevelFailure })
			require.Equal(t, tc.works, !failed, "%v", findings)
			err = fencelock.WithLock(ctx, locker, user, nothing)
			require.Equal(t, tc.works, err == nil, "%v", err)
		})
	}
}

func TestTheSharedKeyIsThePrefixAndTheName(t *testing.T) {
	t.Parallel()
	c := redisClient(t, testserver.StartRedis(t))
	_, err := oldLibraries["redislock"](c, time.Minute)(t.Context(), "locks:report")
	require.NoError(t, err)
	_, err = newLocker(t, c, fencelock.Prefix("locks:")).TryAcquire(t.Context(), "report")
	require.ErrorIs(t, err, fencelock.ErrHeld)
}
