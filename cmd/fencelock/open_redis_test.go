//go:build unix

package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestTheOptionsOfASentinelURL(t *testing.T) {
	t.Parallel()
	a, err := parse("rediss+sentinel://u:p@a,b:2/m/3?read_timeout=7s&write_timeout=0s" +
		"&sentinel_username=su&sentinel_password=sp")
	require.NoError(t, err)
	o, err := a.sentinel()
	require.NoError(t, err)
	require.Equal(t, []string{"a:26379", "b:2"}, o.SentinelAddrs)
	require.Equal(t, []string{"m", "u", "p", "su", "sp"},
		[]string{o.MasterName, o.Username, o.Password, o.SentinelUsername, o.SentinelPassword})
	require.Equal(t, 3, o.DB)
	require.Equal(t, 7*time.Second, o.ReadTimeout)
	require.Zero(t, o.WriteTimeout, "0s keeps the default")
	require.Empty(t, o.TLSConfig.ServerName, "one name would not fit all servers")
	require.False(t, o.TLSConfig.InsecureSkipVerify)
}

// Our errors advise such parameters, and people append them.
func TestAUsualParameterAfterThePasswordHidesNoError(t *testing.T) {
	t.Parallel()
	url := "redis+sentinel://" + nobody(t) + "/m?sentinel_password=zqzq" +
		"&read_timeout=5s&write_timeout=5s&dial_timeout=5s&pool_size=4&max_retries=-1"
	code, _, stderr := fence(t, on(url), "status", "--name", "x").wait()
	require.Equal(t, exitUnreachable, code, stderr)
	require.Contains(t, stderr, "connection refused")
	require.NotContains(t, stderr, "zq")
}

// A short or likely name could be a part of a password with an unescaped &.
func TestTheRestOfAPasswordStaysHiddenBesideAUsualParameter(t *testing.T) {
	t.Parallel()
	for _, rest := range []string{"db=zq", "protocol=zq", "zq&pool_size=4", "pool_size=4&zq=1"} {
		url := "redis+sentinel://" + nobody(t) + "/m?sentinel_password=secret&" + rest
		code, _, stderr := fence(t, on(url), "status", "--name", "x").wait()
		require.Equal(t, exitUsage, code, stderr)
		require.NotContains(t, stderr, "zq")
	}
}

func TestTheAdviceOfCheckWorksBehindSentinel(t *testing.T) {
	t.Parallel()
	url := "redis+sentinel://" + testserver.RedisSentinel(t, testserver.StartRedis(t)) + "/main"
	_, stdout, stderr := fence(t, on(url+"?read_timeout=-1"), "check", "--json").wait()
	require.Contains(t, stdout, "read_timeout=5s", stderr)
	_, stdout, stderr = fence(t, on(url+"?read_timeout=5s"), "check", "--json").wait()
	require.Contains(t, stdout, "ReadTimeout is 5s", stderr)
}

// A client that took such a number for its count of attempts would send nothing.
func TestAnyNegativeNumberTurnsRetriesOff(t *testing.T) {
	t.Parallel()
	for _, url := range []string{
		"redis://NOBODY?max_retries=-2",
		"redis+cluster://NOBODY?max_retries=-2&max_redirects=-2",
		"redis+sentinel://NOBODY/m?max_retries=-2",
	} {
		code, _, stderr := fence(t, on(atNobody(t, url)), "status", "--name", "x").wait()
		require.Equal(t, exitUnreachable, code, url)
		require.Contains(t, stderr, "connection refused", url)
	}
}
