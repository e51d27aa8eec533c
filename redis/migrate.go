package redis

import (
	"context"
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/redismigrate"
	"github.com/fencelock/fencelock/internal/redisnode"
)

// Migration says what [Migrate] has done.
type Migration struct {
	Fences    int // fences that were carried over
	Counters  int // token counters that were carried over, of locks and of [Tokens]
	Unchanged int // old records whose present record was already up to date

	// Warnings describe old records that need attention, such as those of another prefix.
	Warnings []string
}

// Migrate is no set-up step: only data of storage format 1 needs it; see [the changelog]. It
// carries the fences and token counters of that format over to the present keys. Without it, a
// fence admits tokens that it refused in format 1. It accepts only the option [fencelock.Prefix]:
// call it once for each prefix that you use.
//
// Stop all processes of format 1 first. Where both records exist, Migrate keeps the greater token,
// and it leaves the old keys in place. So it is safe to run it from several processes at once, and
// again after an error. With an error, the Migration says what was done until then.
//
// It scans all keys of the server, or of each master of a cluster. It fails if it may have missed
// some, because of a failover or because hash slots were moving.
//
// The account must be allowed to SCAN and to read the old keys. Old fences, such as
// {n}:fencelock-fence:fencelock/ for the name n, stay until you delete them. In a cluster, if your
// prefix has a hash tag, give that tag to all keys that your fences protect. Migrate reports the
// fences that need it.
//
// [the changelog]: https://github.com/fencelock/fencelock/blob/main/CHANGELOG.md#from-format-1
func Migrate(ctx context.Context, client Client, opts ...fencelock.Option) (Migration, error) {
	_, set, err := setUp("Migrate", option.ForNames, client, opts)
	if err != nil {
		return Migration{}, err
	}
	prefix := set.Prefix
	report, err := redismigrate.Run(ctx, client, redismigrate.Plan{
		Prefix: prefix,
		Targets: map[*redismigrate.Kind]func(string) string{
			redismigrate.Fence:         func(name string) string { return redisnode.OwnKey(prefix, name, fenceKey) },
			redismigrate.LockCounter:   func(name string) string { return redisnode.OwnKey(prefix, prefix+name, stateKey) },
			redismigrate.SourceCounter: func(name string) string { return redisnode.OwnKey(prefix, prefix+name, tokenKey) },
		},
	})
	if err != nil {
		err = fmt.Errorf("fencelock: redis.Migrate: %w", err)
	}
	return Migration(report), err
}
