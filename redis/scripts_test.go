package redis

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/redisnode"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// serverError is an error of the server as go-redis returns it.
type serverError string

func (e serverError) Error() string { return string(e) }
func (serverError) RedisError()     {}

func TestErrorsAreMarkedForTheEngine(t *testing.T) {
	t.Parallel()
	r := lease.Request{TTL: time.Minute}
	_, err := answerOf(redisnode.Result{Err: errors.New("refused"), Unsent: true}, r)
	require.True(t, lease.IsDefinite(err))
	for _, unknown := range []error{errors.New("EOF"), context.Canceled, serverError("WRONGTYPE"), serverError("TRYAGAIN")} {
		_, err = answerOf(redisnode.Result{Err: unknown}, r)
		require.ErrorIs(t, err, unknown)
		require.False(t, lease.IsDefinite(err), "an earlier copy of the call may have been run")
	}
	_, err = answerOf(redisnode.Result{Value: "cancelled"}, r)
	require.ErrorIs(t, err, fencelock.ErrLost)
}

// failing is a client whose server gives the same error to every call.
type failing struct {
	Client
	err error
}

func (f failing) Process(_ context.Context, cmd goredis.Cmder) error {
	cmd.SetErr(f.err)
	return f.err
}

func TestAReleaseOnADemotedPrimaryIsRepeated(t *testing.T) {
	t.Parallel()
	refused := serverError("READONLY You can't write against a read only replica. script: 0123, on @user_script:16.")
	node, err := redisnode.New(failing{err: refused})
	require.NoError(t, err)
	d := &driver{node: node}
	require.Equal(t, refused, d.Release(context.Background(), lease.Request{Key: "k"}, lease.Grant{First: 1}), "not marked as final")
}

// A process that was copied with its virtual machine numbers its writes as the original does.
func TestACopiedProcessGetsNoReplyOfTheOriginal(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := patientClient(t, s)
	original, err := NewFence(client)
	require.NoError(t, err)
	duplicate := *original
	duplicate.calls = &calls{id: original.calls.id, open: make(map[string][]int64)}
	ctx := testlock.Long(t)
	for i := range 3 {
		require.NoError(t, original.Set(ctx, "n", fencelock.Token(10*i+1), "data", "original"))
		require.NoError(t, duplicate.Set(ctx, "n", fencelock.Token(10*i+2), "data", "duplicate"))
		require.Equal(t, "duplicate", s.Do("GET", "data"))
		require.ErrorIs(t, original.Set(ctx, "n", fencelock.Token(10*i+1), "data", "late"), fencelock.ErrStale)
	}
}

// FuzzAnswers checks that we take whatever a server answers for a valid grant, a refusal or an error.
func FuzzAnswers(f *testing.F) {
	for _, kind := range []string{"granted", "held", "queued", "unheard", "cancelled", "ahead", "full", "renewed", "kept", ""} {
		f.Add(kind, "1764547200000000", "1764547200000009", "30000", uint8(4), false)
		f.Add(kind, "-1", "9223372036854775808", "x", uint8(1), true)
	}
	f.Add("granted", "0", "9", "", uint8(3), false)
	f.Add("granted", "9", "8", "", uint8(3), false)
	f.Fuzz(func(t *testing.T, a, b, c, d string, words uint8, number bool) {
		var value any = strings.Join([]string{a, b, c, d}[:words%5], " ")
		if number {
			value = int64(words)
		}
		res := redisnode.Result{Value: value, SentAt: time.Now()}
		got, err := answerOf(res, lease.Request{TTL: time.Minute})
		if g := got.grant; got.kind == "granted" && (err != nil || g.First < 1 || g.Last < g.First || g.Since != res.SentAt || g.TTL != time.Minute) {
			t.Errorf("granted: %+v, %v", g, err)
		}
		if got.left < 0 || got.value.last < 0 {
			t.Errorf("refused: %+v", got)
		}
		if err := leaseError(res, "renewed"); err == nil && !strings.HasPrefix(value.(string), "renewed") {
			t.Errorf("renewed by %q", value)
		}
		if s, _, err := statusOf(res); err == nil && (s.For < 0 || s.Token < 0) {
			t.Errorf("status: %+v", s)
		}
	})
}
