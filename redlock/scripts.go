package redlock

import (
	_ "embed"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/redisnode"
)

var (
	//go:embed acquire.lua
	acquireLua string
	//go:embed renew.lua
	renewText string
	//go:embed keep.lua
	keepLua string
	//go:embed release.lua
	releaseLua string
	//go:embed status.lua
	statusText string

	acquireText = constantsLua + acquireLua
	keepText    = constantsLua + keepLua
	releaseText = constantsLua + releaseLua

	acquireScript = redisnode.NewScript(acquireText)
	renewScript   = redisnode.NewScript(renewText)
	keepScript    = redisnode.NewScript(keepText)
	releaseScript = redisnode.NewScript(releaseText)
	statusScript  = redisnode.NewScript(statusText)
)

// A node remembers the last attempts that have released a lock, each by the end of its id and a
// space, so that it can tell a repeated release from one of a grant that it has lost.
const (
	maxReleased = 16
	idLength    = 12
)

// constantsLua declares the numbers that Go and the scripts must agree on.
var constantsLua = "local MAX_AHEAD = " + day.String() + "\n" +
	"local ID_LENGTH = " + strconv.Itoa(idLength) + "\n" +
	"local RELEASED_LENGTH = " + strconv.Itoa(maxReleased*(idLength+1)) + "\n"

// The endings of the keys that are not locks.
const (
	stateSuffix = ":state:redlock"
	queueSuffix = ":queue:redlock"
)

// keys returns the keys of the scripts: the lock, what a node remembers about it, and the queue.
func (d *driver) keys(lock string) []string {
	return []string{lock, redisnode.OwnKey(d.prefix, lock, stateSuffix), redisnode.OwnKey(d.prefix, lock, queueSuffix)}
}

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

func (d *driver) acquireCall(r lease.Request, b block, place []string) redisnode.Call {
	args := []string{r.Attempt, b.first.String(), b.last.String(), millis(r.TTL)}
	if len(place) > 0 {
		args = append(append(args, d.waiters.channel), place...)
	}
	return acquireScript.Call(d.keys(r.Key), args...)
}

// unsentError is the error of a call that has certainly not reached the node.
type unsentError struct{ error }

func (e unsentError) Unwrap() error { return e.error }

// attemptLength is how many characters of a lock acquire.lua returns.
const attemptLength = 32

// An answer of acquire.lua begins with one of these words.
const (
	replyAccepted = "accepted"
	replyNew      = "new"
	replyHeld     = "held"
	replyStale    = "stale"
	replyAhead    = "ahead"
)

// voteOf reads the answer of acquire.lua to the proposal b.
func voteOf(res redisnode.Result, b block) (vote, error) {
	switch {
	case res.Unsent:
		return vote{}, unsentError{res.Err}
	case res.Err != nil:
		return vote{}, res.Err
	}
	text, _ := res.Value.(string)
	if word, seconds, _ := strings.Cut(text, " "); word == replyAccepted || word == replyNew {
		return vote{verdict: accepted, counter: b.last, isNew: word == replyNew, uptime: parseUptime(seconds)}, nil
	}
	f := strings.SplitN(text, " ", 5)
	refusal := map[string]verdict{replyHeld: held, replyStale: stale, replyAhead: ahead}[f[0]]
	if len(f) < 5 || refusal == silent {
		return vote{}, res.Unexpected()
	}
	counter, err := parseToken(f[1])
	now, err2 := parseToken(f[2])
	if err != nil || err2 != nil || now == 0 {
		return vote{}, res.Unexpected()
	}
	v := vote{verdict: refusal, counter: counter, now: now, left: redisnode.Millis(f[3]), holder: f[4]}
	if len(f[4]) > attemptLength {
		v.holder, v.text = f[4][:attemptLength], f[4][attemptLength+1:]
	}
	return v, nil
}
