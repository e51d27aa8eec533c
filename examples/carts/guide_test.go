package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/examples/internal/storytest"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestMain(m *testing.M) {
	os.Unsetenv("TEST_DATABASE_URL") // it may name the database of another project
	storytest.MainOf(m, main)
}

// long marks a parallel test that -short skips.
func long(t *testing.T, why string) {
	if testing.Short() {
		t.Skip(why)
	}
	t.Parallel()
}

func read(t *testing.T, file string) string {
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	return string(text)
}

// write writes a file into a new folder, and returns its path.
func write(t *testing.T, name, text string) string {
	path := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// replace replaces a text that must occur.
func replace(t *testing.T, text, old, with string) string {
	require.Contains(t, text, old)
	return strings.ReplaceAll(text, old, with)
}

// blocks returns the listings in one language on a page of the manual.
func blocks(t *testing.T, page, language string) (all []string) {
	block := regexp.MustCompile("(?s)```" + language + "\n(.*?)```")
	for _, m := range block.FindAllStringSubmatch(read(t, "../../docs/"+page), -1) {
		all = append(all, m[1])
	}
	return all
}

// blockWith returns the first of those listings that contains the text.
func blockWith(t *testing.T, page, language, text string) string {
	for _, block := range blocks(t, page, language) {
		if strings.Contains(block, text) {
			return block
		}
	}
	require.FailNow(t, "a listing is missing", "%s in %s", text, page)
	return ""
}

// database is a server of the test's own, with the table of the guide.
type database struct{ *testserver.Postgres }

func newDatabase(t *testing.T, settings ...string) database {
	server := testserver.StartPostgres(t, settings...)
	server.ExecAsOwner(blockWith(t, "guide.md", "sql", "CREATE TABLE items"))
	return database{server}
}

func (db database) items() []string { return db.Strings("SELECT * FROM items ORDER BY 1, 2") }

// openRedis is the guide's replacement for the call of pg.Open.
const openRedis = `
_, pool, err := pg.Open(os.Getenv("DATABASE_URL"))
if err != nil {
	return err
}
client := redis.NewClient(&goredis.Options{Addr: os.Getenv("REDIS_ADDR")})
locker, err := redis.New(client, fencelock.TTL(45*time.Second),
	fencelock.Observe(metrics.Observe), fencelock.Observe(slogobserver.New(slog.Default())))
`

func TestTheGuideShowsTheProgramInFull(t *testing.T) {
	var want []string
	for _, file := range []string{"cart.go", "handler.go", "report.go", "main.go", "cart_test.go"} {
		want = append(want, read(t, file))
	}
	require.Equal(t, append(want, openRedis[1:]), blocks(t, "guide.md", "go"))
}

func TestTheTestOfTheGuidePasses(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a minute or two")
	}
	t.Setenv("TEST_DATABASE_URL", newDatabase(t).URL())
	TestAddItem(t)
}

// build builds the service with other contents for some of its files, and returns its folder.
func build(t *testing.T, files map[string]string, flags ...string) (dir string) {
	paths := map[string]string{}
	for name, text := range files {
		paths[name] = write(t, name, text)
	}
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": paths})
	require.NoError(t, err)
	dir = t.TempDir()
	args := []string{"build", "-o", dir, "-overlay", write(t, "overlay.json", string(overlay))}
	out, err := exec.CommandContext(t.Context(), "go", append(args, flags...)...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return dir
}

// pausingMain returns a main.go in which the first replica stops itself while it holds the lock.
// On a busy machine, a signal from outside could miss that moment.
func pausingMain(t *testing.T) string {
	const ask = "func askPrice(ctx context.Context, total int64) (int64, error) {\n"
	return replace(t, read(t, "main.go"), ask, ask+`
		if os.Getenv("ADDR") == os.Getenv("FIRST_ADDR") && total == 0 {
			syscall.Kill(os.Getpid(), syscall.SIGSTOP)
		}
	`)
}

// buildOnRedis follows the guide's last section.
func buildOnRedis(t *testing.T) (dir string) {
	source := pausingMain(t)
	open := regexp.MustCompile(`\tlocker, pool, err := pg.Open.*\n.*\n`).FindString(source)
	require.NotEmpty(t, open)
	source = replace(t, source, open, openRedis)
	source = replace(t, source, "import (\n", `import (
		"github.com/fencelock/fencelock/redis"
		goredis "github.com/redis/go-redis/v9"
	`)
	return build(t, map[string]string{"main.go": source})
}

// shell runs a script in dir, ends what it has left running, and returns its output.
func shell(t *testing.T, dir, script string, env ...string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, err := os.Create(filepath.Join(t.TempDir(), "output"))
	require.NoError(t, err)
	defer out.Close()
	cmd := exec.CommandContext(ctx, "bash", "-ec", script)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, append(os.Environ(), env...), out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, cmd.Start())
	defer syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	err = cmd.Wait()
	return read(t, out.Name()), err
}

// runStep6 runs the guide's commands on the program in dir, repeats the failed request, and checks
// the cart. It returns the output.
func runStep6(t *testing.T, dir string, env ...string) string {
	testserver.Binary(t, "install curl", "curl")
	db, first, second := newDatabase(t), freeAddr(t), freeAddr(t)
	start := blockWith(t, "guide.md", "console", "./carts &")
	start = replace(t, start, "go mod init carts && go mod tidy && go build\n", "")
	start = replace(t, start, "postgres://postgres@localhost/shop", "'"+db.URL()+"'")
	pause := replace(t, blockWith(t, "guide.md", "console", "kill -STOP"), "& sleep 1\n", `&
		request=$!
		until ps -o stat= -p $first | grep -q T; do sleep 0.1; done
	`)
	script := start + `
		for addr in localhost:8081 localhost:8082; do
			until curl -so /dev/null $addr/metrics; do sleep 0.1; done
		done
	` + pause + `
		wait $request
		curl -f -X PUT localhost:8081/carts/7/items/a`
	script = strings.NewReplacer("localhost:8081", first, "localhost:8082", second).Replace(script)

	out, err := shell(t, dir, script, append(env, "FIRST_ADDR="+first, "no_proxy=127.0.0.1")...)
	require.NoError(t, err, out)
	require.Equal(t, []string{"7|a|900", "7|b|1000"}, db.items(), out)
	require.Equal(t, 1, strings.Count(out, "repeat the request"), out)
	return out
}

func TestAPausedReplicaStoresNothing(t *testing.T) {
	long(t, "waits for the TTL")
	runStep6(t, build(t, map[string]string{"main.go": pausingMain(t)}))
}

func TestTheFenceRefusesAPausedReplicaThatIgnoresItsCtx(t *testing.T) {
	long(t, "waits for the TTL")
	const first = "var total int64\n"
	cart := replace(t, read(t, "cart.go"), first, first+"ctx = context.WithoutCancel(ctx)\n")
	dir := build(t, map[string]string{"main.go": pausingMain(t), "cart.go": cart})
	require.Contains(t, runStep6(t, dir), "is stale")
}

func TestTheServiceRunsWithItsLocksInRedis(t *testing.T) {
	long(t, "waits for the TTL")
	dir, server := buildOnRedis(t), testserver.StartRedis(t)
	runStep6(t, dir, "REDIS_ADDR="+server.Addr())
	require.NotZero(t, server.Calls("eval", "evalsha"))
}

func TestTheCheckOfTheGuidePassesOnlyOnASafeServer(t *testing.T) {
	long(t, "builds the command")
	bin := t.TempDir()
	script := replace(t, blockWith(t, "guide.md", "console", "fencelock check"),
		"go install github.com/fencelock/fencelock/cmd/fencelock@latest\n", "")
	install := exec.CommandContext(t.Context(), "go", "build", "-o", bin, "./cmd/fencelock")
	install.Dir = "../.."
	printed, err := install.CombinedOutput()
	require.NoError(t, err, "%s", printed)

	for fsync, safe := range map[string]bool{"on": true, "off": false} {
		db := newDatabase(t, "fsync="+fsync)
		startReplica(t, db.URL()) // creates our tables, as in step 6
		out, err := shell(t, bin, script,
			"DATABASE_URL="+db.URL(), fmt.Sprintf("PATH=%s:%s", bin, os.Getenv("PATH")))
		require.Equal(t, safe, err == nil, "fsync=%s: %s", fsync, out)
	}
}
