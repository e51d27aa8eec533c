package redis

import (
	_ "embed"
	"regexp"
	"strconv"
	"strings"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/redisnode"
)

var (
	//go:embed tokens.lua
	tokensLua string
	//go:embed acquire.lua
	acquireLua string
	//go:embed released.lua
	releasedLua string
	//go:embed release.lua
	releaseLua string
	//go:embed renew.lua
	renewLua string
	//go:embed keep.lua
	keepLua string
	//go:embed share.lua
	shareLua string
	//go:embed share_renew.lua
	renewShareLua string
	//go:embed share_release.lua
	releaseShareLua string
	//go:embed status.lua
	statusLua string
	//go:embed next.lua
	nextLua string
	//go:embed admit.lua
	admitLua string
	//go:embed fence.lua
	fenceLua string

	acquireScript      = redisnode.NewScript(withConstants(tokensLua + acquireLua))
	releaseScript      = redisnode.NewScript(withConstants(releasedLua + strings.Replace(releaseLua, "TOKENS_LUA", tokensLua, 1)))
	renewScript        = redisnode.NewScript(renewLua)
	keepScript         = redisnode.NewScript(withConstants(releasedLua + keepLua))
	shareScript        = redisnode.NewScript(withConstants(tokensLua + shareLua))
	renewShareScript   = redisnode.NewScript(renewShareLua)
	releaseShareScript = redisnode.NewScript(releaseShareLua)
	statusScript       = redisnode.NewScript(withConstants(statusLua))
	nextScript         = redisnode.NewScript(withConstants(tokensLua + nextLua))
	admitScript        = redisnode.NewScript(admitLua)
	setScript          = redisnode.NewScript(fenceLua)
)

// withConstants puts what several scripts, or Go and a script, must agree on into a script.
func withConstants(script string) string {
	return strings.NewReplacer(
		"MAX_AHEAD", strconv.FormatInt(lease.MaxAhead, 10),
		"DEFAULT_RETENTION", millis(defaultRetention),
		"QUEUE_ENTRY", `'^(%x+) (%l+) (%d+) (%d+) (%d+) (.*)$'`, // see the package comment
	).Replace(script)
}

// The endings of the keys for our own data. The package comment describes their contents.
const (
	reserved = ":fencelock" // ends all of them

	stateKey  = ":state" + reserved
	queueKey  = ":queue" + reserved
	sharesKey = ":shares" + reserved
	fenceKey  = ":fence" + reserved
	tokenKey  = ":token" + reserved
	floorKey  = ":floor" + reserved
)

// ownEnding matches the endings above, and those of an attempt's tombstone and of a Fence's calls.
var ownEnding = regexp.MustCompile(`:(state|queue|shares|fence|token|floor|[0-9a-f]{32}|[A-Z2-7]{26,})` + reserved + `$`)

// isReserved reports whether this package could use key for its own data, with any prefix.
func isReserved(key string) bool {
	if !strings.HasSuffix(key, reserved) {
		return false
	}
	ending := ownEnding.FindString(key)
	return ending != "" && redisnode.IsOwnKey(key, ending)
}
