//go:build unix

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A password must not be printed, however wrong the URL is.
func TestPasswordsAreNotPrinted(t *testing.T) {
	t.Parallel()
	const secret, written = "s3cr/t?#", "s3cr%2Ft%3F%23"
	for _, on := range []string{
		"redis://u:" + written + "@NOBODY",
		"redis://u:" + written + "@127.0.0.1:x",
		"redis://u:" + written + "@NOBODY/nodb",
		"redis://u:" + written + "@NOBODY?nonsense=1",
		"redis://u:" + written + "%zz@NOBODY",
		"redis://u:s3cr t@NOBODY",
		"redis+sentinel://NOBODY/m?sentinel_password=" + written,
		"redis+sentinel://u:" + written + "@NOBODY",
		"redis+redlock://u:" + written + "@NOBODY,NOBODY2",
		"redis+cluster://u:" + written + "@NOBODY",
		"postgres://u:" + written + "@NOBODY/x",
		"postgres://u:" + written + "@127.0.0.1:x/x?sslmode=nonsense",
		"postgres://NOBODY/x?password=" + written,
		"mysql://u:" + written + "@NOBODY/x",
		"mysql://u:" + written + "@NOBODY/x?nonsense=1&parseTime=maybe",
		"zk://u:" + written + "@NOBODY",
		"etcd://u:" + written + "@NOBODY/path",
		"zk://u:" + written + "@NOBODY/path",
		"gopher://u:" + written + "@NOBODY",
		"redis//u:" + written + "@NOBODY",
		"redis://u:" + written + "@NOBODY,,",
	} {
		t.Run(on, func(t *testing.T) {
			t.Parallel()
			code, stdout, stderr := fence(t, []string{"FENCELOCK_ON=" + atNobody(t, on)}, "run", "--name", "x", "--wait", "50ms", "--json", "--", "true").wait()
			require.Contains(t, []int{exitUsage, exitUnreachable}, code, stderr)
			for _, s := range []string{secret, written, "s3cr"} {
				require.NotContains(t, stdout+stderr, s)
			}
		})
	}
	_, stdout, _ := fence(t, []string{"FENCELOCK_ON=redis://u:" + written + "@" + nobody(t)}, "run", "--help").wait()
	require.Contains(t, stdout, "FENCELOCK_ON")
	require.NotContains(t, stdout, "s3cr")
}

func TestAMisplacedDSNIsNotPrinted(t *testing.T) {
	t.Parallel()
	for _, dsn := range []string{
		"host=db password=s3cr", "host=db password = 's3cr t'", "sslpassword=s3cr", "Host=db;Pwd=s3cr",
	} {
		for _, args := range [][]string{
			{"run", "--name", "x", "–on=" + dsn, "true"}, {"run", "--name", "x", dsn}, {"list", dsn}, {dsn},
		} {
			code, stdout, stderr := fence(t, on("redis://"+nobody(t)+"?max_retries=-1"), args...).wait()
			require.NotZero(t, code, args)
			require.NotContains(t, stdout+stderr, "s3cr", args)
		}
	}
	require.Empty(t, misplacedSecrets([]string{"--name", "reset-password=42"}))
}

func TestParse(t *testing.T) {
	t.Parallel()
	a, err := parse("redis+sentinel://u:p%40@a,b:2,[::1]:3,::1/m/1?x=y")
	require.NoError(t, err)
	require.Equal(t, "redis", a.scheme)
	require.Equal(t, "sentinel", a.style)
	require.Equal(t, []string{"a:26379", "b:2", "[::1]:3", "[::1]:26379"}, a.ports("26379"))
	require.Equal(t, "u:p@", userPassword(a))
	require.Equal(t, "/m/1", a.path)
	require.Equal(t, "y", a.take("x"))
	require.Empty(t, a.query)
	_, err = parse("postgres:///db?host=/run/postgresql")
	require.NoError(t, err, "the host is in a parameter")
	for _, bad := range []string{"", "redis", "redis:/x", "redis://", "redis://a,", "redis://a#x", "redis://a?%zz", "redis://%zz@a"} {
		_, err := parse(bad)
		require.Error(t, err, bad)
	}
}

// reading sums up how a URL was read.
func reading(t *testing.T, text string) string {
	t.Helper()
	a, err := parse(text)
	require.NoError(t, err, text)
	password, _ := a.user.Password()
	return fmt.Sprintf("%s %s %s|%s %s %s %s", a.scheme, a.style, a.user.Username(), password, a.hosts, a.path, a.query.Encode())
}

func TestWhatOperatorsTypeIsReadLikeTheCleanForm(t *testing.T) {
	t.Parallel()
	for typed, clean := range map[string]string{
		"REDIS+Cluster://a,b":             "redis+cluster://a,b",
		"valkey+sentinel://a/m":           "redis+sentinel://a/m",
		"valkeys://a":                     "rediss://a",
		"mariadb+row://u@a/d":             "mysql+row://u@a/d",
		"zookeeper://a:1, b:2 ,\tc":       "zk://a:1,b:2,c",
		" \tredis://:p@a:1/2\r\n":         "redis://:p@a:1/2",
		"postgresql://u:a#b@a/d":          "postgres://u:a%23b@a/d",
		"postgres://u:12?a=b@a/d":         "postgres://u:12%3Fa=b@a/d",
		"postgres://a/d?password=a#b":     "postgres://a/d?password=a%23b",
		"redis://:Ab3/xYz9Qw==@a:6379":    "redis://:Ab3%2FxYz9Qw==@a:6379",
		"redis://:123/x@a":                "redis://:123%2Fx@a",
		"etcd://u:a@b/c?d e@a,b":          "etcd://u:a%40b%2Fc%3Fd%20e@a,b",
		"mysql://u:a/b+c@a/d?tls=true":    "mysql://u:a%2Fb+c@a/d?tls=true",
		"postgres://u:p@a/d?user=me@corp": "postgres://u:p@a/d?user=me%40corp",
		"mysql://u:p@a/my@db":             "mysql://u:p@a/my%40db",
		"etcds://a:1?cacert=/a@b/ca.pem":  "etcds://a:1?cacert=/a%40b/ca.pem",
	} {
		require.Equal(t, reading(t, clean), reading(t, typed), typed)
	}
}

// hardPassword returns words that occur in no message, with characters between them that mean
// something in a URL.
func hardPassword(r *rand.Rand) (password string, words []string) {
	marks := append(strings.Split("/ / / ? ? # @ @ : & & = , ; % + [ ] \\ \" ' ` ü \n \x00 \xff %41 :// :1/ ?a= &b=", " "), " ", "")
	for range 1 + r.IntN(4) {
		word := fmt.Sprintf("zq%c%c", 'a'+r.IntN(26), 'a'+r.IntN(26))
		if r.IntN(4) == 0 {
			word = fmt.Sprint(7_000_000 + r.IntN(1_000_000)) // looks like a port
		}
		words = append(words, word)
		password += marks[r.IntN(len(marks))] + word
	}
	return password + marks[r.IntN(len(marks))], words
}

func TestNoMessageContainsAPartOfAPassword(t *testing.T) {
	t.Parallel()
	rounds := 5000
	if testing.Short() {
		rounds = 60
	}
	host := nobody(t)
	r := rand.New(rand.NewPCG(1, 2))
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for range rounds {
		password, words := hardPassword(r)
		for _, form := range []string{
			"redis://:PW@HOST?max_retries=-1", "redis://u:PW@HOST/nodb", "rediss+cluster://u:PW@HOST?nonsense=1", "redis+redlock://:PW@HOST,HOST",
			"redis+sentinel://:PW@HOST/m/x", "redis+sentinel://HOST/m/x?sentinel_password=PW", "redis+sentinel://HOST/m?sentinel_password=PW&x=1",
			"redis+sentinel://:PW@HOST/m?read_timeout=x", "redis+sentinel://HOST/m?sentinel_password=PW&read_timeout=x",
			"postgres://u:PW@HOST/d", "postgres://u:PW@HOST/d?sslmode=nonsense", "postgres://HOST/d?password=PW&sslmode=nonsense",
			"mysql://u:PW@HOST/d", "mysql://u:PW@HOST/d?parseTime=maybe", "etcd://u:PW@HOST/path", "zk://u:PW@HOST?x=1",
			"redis://zqzq/PW@HOST/nodb", "redis+cluster://zqzq/PW@HOST?nonsense=1",
			"gopher://u:PW@HOST", "u:PW@HOST", "u:PW@tcp(HOST)/d",
		} {
			on := strings.NewReplacer("PW", password, "HOST", host).Replace(form)
			out := &output{}
			a, err := parse(on)
			switch {
			case err != nil:
			case a.hosts[0] != host: // we must not connect there
				require.NotEmpty(t, a.ambiguity, "%q is misread without any doubt", on)
				continue
			default:
				var b backend
				if b, err = open(on, out); err == nil {
					_, err = b.Status(t.Context(), "x")
					_ = b.close(ended, 0)
				}
			}
			require.Error(t, err, on)
			message := strings.ToLower(out.hide(err.Error()))
			for _, word := range words {
				require.NotContains(t, message, word, "%q", on)
			}
			require.True(t, mayHaveSecret(on), "%q", on)
		}
	}
}

func TestAWrongDurationOrNumberIsNotQuoted(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{"status", "--timeout", "30s --on redis://:zqzq1@db"}, // Go's error quotes it up to the digit
		{"release", "--token", "zqzq"},
	} {
		code, stdout, stderr := fence(t, nil, args...).wait()
		require.Equal(t, exitUsage, code, stderr)
		require.Contains(t, stderr, args[1]+" needs a")
		require.NotContains(t, stdout+stderr, "zqzq")
	}
}
