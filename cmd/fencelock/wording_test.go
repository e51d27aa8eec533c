//go:build unix

package main

import (
	"strings"
	"testing"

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
