package redisnode

import (
	"context"
	"fmt"
	"io"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestErrorsAreClassifiedByTheServersText(t *testing.T) {
	t.Parallel()
	s := testserver.SharedRedis(t)
	n := open(t, struct{ Client }{dial(t, s.Addr(), func(o *redis.Options) { o.MaxRetries = -1 })})
	type class struct{ answer, moving, final bool }
	check := func(err error, want class) {
		t.Helper()
		for _, e := range []error{err, fmt.Errorf("NOPERM says the hook: %w (trace 7)", err)} {
			require.Equal(t, want, class{IsAnswer(e), IsMoving(e), IsFinal(e)}, "%v", e)
		}
	}
	for text, want := range map[string]class{
		"LOADING the data":                  {},
		"ERR max number of clients reached": {},
		"TRYAGAIN later":                    {moving: true},
		"ASK 1 127.0.0.1:1":                 {moving: true},
		"MOVED 1 127.0.0.1:1":               {moving: true},
		"READONLY replica":                  {answer: true},
		"MISCONF cannot save":               {answer: true},
		"ERR Connection timed out":          {answer: true}, // of a proxy
		"NOPERM no":                         {answer: true, final: true},
	} {
		r := n.Run(long(t), NewScript(fmt.Sprintf("return redis.error_reply(%q)", text)).Call([]string{"k"}))
		require.ErrorContains(t, r.Err, text)
		check(r.Err, want)
	}
	for _, err := range []error{redis.Nil, context.Canceled, io.EOF} {
		check(err, class{})
	}
	check(redis.ErrClosed, class{final: true})
}

// The texts differ between versions of the server, so they come from the server.
func TestWhatNeedsACorrectionIsFinal(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	s.Do("RPUSH", "list", "x")
	s.Do("ACL", "SETUSER", "noincr", "on", ">pw", "allkeys", "+@all", "-incr")
	s.Do("ACL", "SETUSER", "nothing", "on", ">pw")
	as := func(user, password string) *Node {
		return open(t, dial(t, s.Addr(), func(o *redis.Options) { o.Username, o.Password = user, password }))
	}
	n, k := open(t, dial(t, s.Addr())), []string{"k"}
	for what, r := range map[string]Result{
		"type":        n.Run(long(t), incr.Call([]string{"list"})),
		"syntax":      n.Run(long(t), NewScript(`(`).Call(k)),
		"Lua":         n.Run(long(t), NewScript(`return 'x' + 1`).Call(k)),
		"in a script": as("noincr", "pw").Run(long(t), incr.Call(k)),
		"scripts":     as("nothing", "pw").Run(long(t), incr.Call(k)),
		"password":    as("nothing", "wrong").Run(long(t), incr.Call(k)),
		"database":    open(t, dial(t, s.Addr(), func(o *redis.Options) { o.DB = 99 })).Run(long(t), incr.Call(k)),
	} {
		require.True(t, IsFinal(r.Err), "%s: %v", what, r.Err)
		assert.True(t, Result{Err: r.Err}.Rejected(), what)
		assert.False(t, Result{Err: r.Err, Value: "queued"}.Rejected(), what)
		atLogin := what == "password" || what == "database"
		assert.Equal(t, !atLogin, Result{Err: r.Err, Repeated: true}.Rejected(), what)
	}
}
