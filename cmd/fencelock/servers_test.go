//go:build unix

package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	sqldriver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// servers starts servers of each kind and returns their URL. ZooKeeper has TestZooKeeper.
var servers = map[string]func(t *testing.T) string{
	"redis": func(t *testing.T) string { return patientRedis(testserver.SharedRedis(t).Addr()) },
	"redis+sentinel": func(t *testing.T) string {
		return "redis+sentinel://" + testserver.RedisSentinel(t, testserver.StartRedis(t)) + "/main"
	},
	"redis+redlock": func(t *testing.T) string {
		var nodes []string
		for range 3 {
			nodes = append(nodes, testserver.StartRedis(t).Addr())
		}
		return "redis+redlock://" + strings.Join(nodes, ",")
	},
	"redis+cluster": func(t *testing.T) string {
		return "redis+cluster://" + strings.Join(testserver.RedisCluster(t).Addrs(), ",")
	},
	"postgres":          func(t *testing.T) string { return postgres(t, "postgres") },
	"postgres+advisory": func(t *testing.T) string { return postgres(t, "postgres+advisory") },
	"postgresql+row":    func(t *testing.T) string { return postgres(t, "postgresql+row") },
	"mysql":             func(t *testing.T) string { return mariaDB(t, "mysql") },
	"mysql+advisory":    func(t *testing.T) string { return mariaDB(t, "mysql+advisory") },
	"mysql+row":         func(t *testing.T) string { return mariaDB(t, "mysql+row") },
	"kube":              func(t *testing.T) string { return newPod(t, leaseVerbs).url() },
	"etcd":              func(t *testing.T) string { return "etcd://" + testserver.SharedEtcd(t).Addr() },
}

func postgres(t *testing.T, scheme string) string {
	_, rest, _ := strings.Cut(testserver.SharedPostgres(t).NewDatabase(t).URL(), "://")
	return scheme + "://" + rest
}

func mariaDB(t *testing.T, scheme string) string {
	return mysqlURL(t, scheme, testserver.SharedMySQL(t).NewDatabase(t))
}

func mysqlURL(t *testing.T, scheme string, db *testserver.MySQL) string {
	c, err := sqldriver.ParseDSN(db.DSN())
	require.NoError(t, err)
	return fmt.Sprintf("%s://%s:%s@%s/%s", scheme, c.User, c.Passwd, c.Addr, c.DBName)
}

func TestEveryKindOfServer(t *testing.T) {
	t.Parallel()
	for kind, start := range servers {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			testCommands(t, kind, start(t))
		})
	}
}

// testCommands uses every command on the servers at a URL.
func testCommands(t *testing.T, kind, on string) {
	env, name := []string{"FENCELOCK_ON=" + on}, testserver.Prefix(t)+"x"
	do := func(want int, args ...string) (stdout string) {
		code, stdout, stderr := fence(t, env, args...).wait()
		require.Equal(t, want, code, stderr)
		return stdout
	}
	switch {
	case kind == "postgres", kind == "mysql":
		do(exitUnreachable, append([]string{"run", "--name", name}, script("echo ran")...)...) // no tables
		fallthrough
	case strings.HasPrefix(kind, "postgres"), strings.HasPrefix(kind, "mysql"):
		require.Regexp(t, `^\{"steps":\[".+"\],"up_to_date":true\}\n$`, do(0, "migrate", "--json"))
	}
	require.Equal(t, "nothing to migrate\n", do(0, "migrate", "--prefix", testserver.Prefix(t)))
	ttl := "1h"
	if kind == "zk" { // the longest session that the server of TestZooKeeper allows
		ttl = "20s"
	}
	c := fence(t, append([]string{renewEnv + "=1"}, env...), append([]string{"run", "--name", name, "--ttl", ttl},
		script(`exec 2>/dev/null; trap 'exit 5' TERM; echo $FENCELOCK_TOKEN; `+idle)...)...)
	var token int64
	require.NoError(t, json.Unmarshal([]byte(c.line()), &token))
	var s struct {
		Held  bool
		Token int64 `json:",string"`
	}
	require.NoError(t, json.Unmarshal([]byte(do(0, "status", "--json", "--name", name)), &s))
	require.True(t, s.Held)
	require.Positive(t, s.Token)
	require.LessOrEqual(t, s.Token, token)
	require.Empty(t, do(exitHeld, append([]string{"run", "--try", "--name", name}, script("echo ran")...)...))
	switch kind {
	case "kube", "mysql+advisory", "mysql+row":
		code, _, stderr := fence(t, env, "list").wait()
		require.Equal(t, exitUsage, code)
		require.Contains(t, stderr, "ask for the status")
	default:
		require.Contains(t, do(0, "list", "--json", name), `"name":"`+name+`"`)
	}
	if kind == "redis" { // it is the same for all
		do(exitUsage, "release", "--name", name)
		require.Contains(t, do(0, "release", "--json", "--force", "--name", name, "--token", fmt.Sprint(s.Token-1)), `"held":true`)
	}
	require.Contains(t, do(0, "release", "--json", "--force", "--name", name), `"held":false`)
	code, _, stderr := c.wait()
	require.Equal(t, exitLost, code, stderr)
	require.Contains(t, stderr, "no longer held")
	require.Contains(t, do(0, "release", "--force", "--name", name), "no") // nobody has it
	if !testing.Short() {
		findings := do(0, "check", "--prefix", testserver.Prefix(t))
		t.Log("\n" + findings)
		require.Regexp(t, `^ok +trial `, findings)
		require.NotRegexp(t, "(?m)^[^`#\n]{101,}$", findings)
	}
}
