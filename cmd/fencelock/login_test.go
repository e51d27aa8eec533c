//go:build unix

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

const wrappedPasswordHint = "begins or ends with a blank"

// refusals returns what each command prints when the server at url refuses it.
func refusals(t *testing.T, url string) (printed []string) {
	t.Helper()
	for _, args := range [][]string{{"run", "--name", "x", "true"}, {"status", "--json", "--name", "x"}, {"check", "--json"}} {
		code, stdout, stderr := fence(t, on(url), args...).wait()
		require.NotZero(t, code, args)
		require.NotContains(t, stdout+stderr, "zqzq", "it has printed the password")
		printed = append(printed, stdout+stderr)
	}
	return printed
}

// requireHintOnlyForWrappedPasswords takes a URL with PASSWORD, whose server wants zqzq.
func requireHintOnlyForWrappedPasswords(t *testing.T, url string) {
	t.Helper()
	for _, wrapped := range []string{"zqzq%0A", "'zqzq'"} {
		for _, text := range refusals(t, strings.Replace(url, "PASSWORD", wrapped, 1)) {
			require.Contains(t, text, wrappedPasswordHint)
		}
	}
	for _, text := range refusals(t, strings.Replace(url, "PASSWORD", "zqzqzq", 1)) {
		require.NotContains(t, text, wrappedPasswordHint)
		require.NotContains(t, text, percentHint)
	}
	for _, text := range refusals(t, strings.Replace(url, "PASSWORD", "zqzq%41", 1)) {
		require.Contains(t, text, percentHint)
	}
}

func TestARefusedLoginToRedisNamesItsLikelyCause(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t)
	server.Do("CONFIG", "SET", "requirepass", "zqzq")
	as := func(user string) string { return patientRedis(user + "@" + server.Addr()) }
	requireHintOnlyForWrappedPasswords(t, as(":PASSWORD"))
	for _, text := range refusals(t, as("zqzq")) {
		require.Contains(t, text, "redis://:PASSWORD@HOST")
	}
	code, _, stderr := fence(t, on(as(":zqzq")), "run", "--name", "x", "true").wait()
	require.Zero(t, code, "with the colon: %s", stderr)

	_, _, stderr = fence(t, on(as("colon")), "status", "--name", "x").wait()
	require.Contains(t, stderr, "needs a colon", "a mask in the hint would give the password away")
}

func TestARefusedLoginToPostgresNamesItsLikelyCause(t *testing.T) {
	t.Parallel()
	rules := filepath.Join(readableDir(t), "pg_hba.conf")
	require.NoError(t, os.WriteFile(rules, []byte("host all job 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n"), 0o644))
	server := testserver.StartPostgres(t, "hba_file="+rules)
	server.Exec("CREATE ROLE job LOGIN PASSWORD 'zqzq'")
	requireHintOnlyForWrappedPasswords(t, "postgres://job:PASSWORD@"+server.Addr()+"/fencelock")
	requireHintOnlyForWrappedPasswords(t, "postgres://job@"+server.Addr()+"/fencelock?password=PASSWORD")

	env := append(on("postgres://job@"+server.Addr()+"/fencelock"), "PGPASSWORD=zqzq\n")
	_, _, stderr := fence(t, env, "status", "--name", "x").wait()
	require.Contains(t, stderr, wrappedPasswordHint)
	require.NotContains(t, stderr, "zqzq")
}

// readableDir returns a folder that a server can read, although it runs as another user.
func readableDir(t *testing.T) string {
	dir := t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o755))
	require.NoError(t, os.Chmod(filepath.Dir(dir), 0o755))
	return dir
}

func TestARefusedLoginToMySQLNamesItsLikelyCause(t *testing.T) {
	t.Parallel()
	server := testserver.StartMySQL(t)
	server.Exec("CREATE USER job IDENTIFIED BY 'zqzq'")
	requireHintOnlyForWrappedPasswords(t, "mysql://job:PASSWORD@"+server.Addr()+"/fencelock")
}

func TestAServerThatIsDownGetsNoHintAboutTheLogin(t *testing.T) {
	t.Parallel()
	_, _, stderr := fence(t, on("redis://:zqzq%20@"+nobody(t)), "status", "--name", "x").wait()
	require.Contains(t, stderr, "refused")
	require.NotContains(t, stderr, wrappedPasswordHint)
}

func TestASentinelThatNamesNoPrimaryReportsTheCause(t *testing.T) {
	t.Parallel()
	const hint = "the parameter sentinel_password, and the primary"
	primary := testserver.StartRedis(t)
	sentinel := testserver.RedisSentinel(t, primary)
	status := func(url string) (code int, stderr string) {
		code, _, stderr = fence(t, on("redis+sentinel://"+url), "status", "--name", "x").wait()
		require.NotContains(t, stderr, "zqzq")
		return code, stderr
	}
	_, stderr := status(sentinel + "/misspelled")
	require.Contains(t, stderr, "check the MasterName")
	_, stderr = status(nobody(t) + "/main")
	require.NotContains(t, stderr, hint)

	admin := goredis.NewClient(&goredis.Options{Addr: sentinel, ReadTimeout: patience})
	defer admin.Close()
	require.NoError(t, admin.Do(testlock.Long(t), "ACL", "SETUSER", "default", ">zqzq").Err())
	// A mask in the hint would give the last of these passwords away.
	for _, query := range []string{"", "?sentinel_password=zqzqzq", "?sentinel_password=primary"} {
		_, stderr = status(sentinel + "/main" + query)
		require.Regexp(t, "NOAUTH|WRONGPASS", stderr)
		require.Contains(t, stderr, hint)
	}
	_, stderr = status(sentinel + "/main?sentinel_password=zqzq%41")
	require.Contains(t, stderr, percentHint)
	code, stderr := status(sentinel + "/main?sentinel_password=zqzq")
	require.Zero(t, code, stderr)
}
