//go:build unix

package main

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testserver"
)

// goNames matches the functions and options of Go packages, which a user of the command cannot use.
const goNames = `\b(fencelock|pg|mysql|redis|redlock|etcd|zk|kube|cas|db)\.[A-Z]|\b(Migrate|Prune|New[A-Z]\w+|\w+Prefix|[A-Z]\w+Timeout|Max[A-Z]\w+)\b|\b(Prefix|TTL|MinHold|Wait)\(|time\.Second`

func TestMessagesNameNoGo(t *testing.T) {
	t.Parallel()
	redis, mysql := "redis://"+testserver.SharedRedis(t).Addr(), mariaDB(t, "mysql")
	for _, c := range []struct{ url, line, want string }{
		{mysql, "check", "fencelock migrate"},
		{mysql, "prune", "fencelock migrate"},
		{mysql + "_none", "migrate", "correct its name in the URL"},
		{mysql[:strings.LastIndex(mysql, "/")], "run --name x true", "name a database in the URL"},
		{postgres(t, "postgres"), "check", "fencelock migrate"},
		{postgres(t, "postgres+advisory"), "run --name x true", "fencelock migrate"},
		{"postgres://NOBODY/x", "migrate", "refused"},
		{"postgres://NOBODY/x", "prune", "refused"},
		{"redis://NOBODY", "migrate", "refused"},
		{redis + "?read_timeout=-1", "check --prefix " + testserver.Prefix(t), "read_timeout"},
		{redis, "run --name x --min-hold 5ns true", "--min-hold 5s"},
		{redis, "run --name x --wait 1h --retention 5ns true", "--retention"},
		{"redis+redlock://NOBODY,NOBODY2", "status --name x", "odd"},
		{"zk://NOBODY", "run --name x --prefix /app/ --wait 100ms true", `--prefix "app/"`},
	} {
		t.Run(c.want, func(t *testing.T) {
			t.Parallel()
			_, stdout, stderr := fence(t, on(atNobody(t, c.url)), strings.Fields(c.line)...).wait()
			text := strings.Join(strings.Fields(stdout+stderr), " ")
			require.NotRegexp(t, goNames, text)
			require.Contains(t, text, c.want)
		})
	}
}

func TestMessagesShowTheUsersWordsUnchanged(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	for _, name := range []string{"Wait(5)", "NewRow", `say"MaxRetries"`, "a; in Go, b"} {
		run := func(option string) (int, string, string) {
			return fence(t, on("redis://"+p.server.Addr()), "run", "--prefix", p.prefix, "--name", name, option, "true").wait()
		}
		code, _, stderr := run("--min-hold=1m")
		require.Zero(t, code, stderr)
		_, _, stderr = run("--try")
		require.Contains(t, stderr, strconv.Quote(name)+" is held by")
	}
	d := newDesk(t)
	require.Contains(t, d.must(exitNotFound, "fencelock replace --token 1 f -- ./NewRow"), "stat ./NewRow:")
	require.Contains(t, d.must(exitFile, "fencelock admit --token 1 none/ReadTimeout"), "none/ReadTimeout")
}

func TestRewordingLeavesWhatIsQuoted(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"run `ACL SETUSER job ~MaxRetries/*`",
		"GRANT SELECT ON `NewRow`.fencelock_locks TO 'ReadTimeout'@'%'",
		`no answer; the lock "in Go, a" is lost`,
		`acquire "say \"Wait(5)\"": refused`,
	} {
		assert.Equal(t, text, reword(text))
	}
	assert.Equal(t, `write --prefix "a(b)/" instead`, reword(`write Prefix("a(b)/") instead`))
	assert.Equal(t, "the client's read_timeout is the server's", reword("the client's ReadTimeout is the server's"))
}
