package torture

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// edit replaces what occurs once in a file of the repository.
type edit struct{ file, old, with string }

// sabotage is a guard switched off, and the check of the run on backend that must see
// it. Where it takes more luck than a run can have, a test of a package must.
type sabotage struct {
	name    string
	backend string
	check   string
	edits   []edit
}

// sabotages are in none of what is shipped: the compiler gets them as an overlay.
var sabotages = []sabotage{
	{
		"the register has no fence", "redis", "the register is linearizable",
		[]edit{{"internal/test/torture/register_test.go", "return have >= greatest", "return true"}},
	},
	{
		"a release deletes whoever's lock it finds", "redis", "one holder",
		[]edit{
			{"redis/release.lua", "local found = value and string.sub(value, 1, #owner) == owner", "local found = value"},
		},
	},
	{
		"a block of tokens reaches back over the last one", "./redis", "TestCounterNeverRunsAheadOfTheClock",
		[]edit{{"redis/tokens.lua", "math.max(used + 1, last - count + 1)", "last - count + 1"}},
	},
	{
		"a forgotten name ignores the floor", "./redis", "TestAForgottenNameGetsAGreaterTokenAfterTheClockHasGoneBack",
		noFloor,
	},
	{"tokens ignore the floor", "redis", "tokens rise", noFloor},
	{
		"a shared lock is granted beside an exclusive one", "redis", "tokens are unique",
		[]edit{{"redis/share.lua", "if value and not shared and not ours then", "if false then"}},
	},
	{
		"a shared lock can be freed by anybody", "./redis", "TestConformance/SharedLocksExcludeExclusiveOnes",
		[]edit{{"redis/share_release.lua", "if last[1] then", "if false then"}},
	},
	{
		"a hold counts from the reply", "./redis", "TestConformance/LossReportedInTimeAfterSlowGrant",
		[]edit{
			{"redis/driver.go", "Since: res.SentAt, ", "Since: time.Now(), "},
			{"redis/driver.go", "gs[i].Since, gs[i].TTL = res.SentAt, ", "gs[i].Since, gs[i].TTL = time.Now(), "},
		},
	},
	{
		"a node accepts what is equal to its counter", "redlock", "tokens are unique",
		[]edit{
			{"redlock/acquire.lua", "tonumber(last) <= greatest", "tonumber(last) < greatest"},
			{"redlock/acquire.lua", "tonumber(first) <= greatest", "tonumber(first) < greatest"},
			{"redlock/tokens.go", "	n := fencelock.Token(max(size, 1)) - 1\n", "	n, now := fencelock.Token(0), (now/1e7+1)*1e7 // so that proposals meet\n"},
		},
	},
	{
		"a node that has restarted is trusted", "redlock", "one holder",
		[]edit{{"redlock/restart.go", "return trusted < b.quorum()", "return trusted < 0"}},
	},
	{
		"an attempt of unknown result is not cleaned up", "./etcd", "TestConformance/CancelledAcquireFreesTheLockAtOnce",
		[]edit{{"internal/lease/retry.go", "return l.driver.Undo(ctx, r) })", "return nil })"}},
	},
	{
		"a token is the number of the node in its queue", "zk", "tokens rise",
		[]edit{{"zk/attempt.go", "		a.zxid, a.alone = results[1].Stat.Mzxid, ", "		n, _ := numberOf(strings.TrimPrefix(path, a.queue+\"/\"))\n		a.zxid, a.alone = int64(n)+1, "}},
	},
	{
		"a lock on ZooKeeper counts from the reply", "./zk", "TestALockCountsFromTheSendingOfAConfirmedWrite",
		[]edit{{"zk/attempt.go", "a.session.Confirm(sent)", "_ = sent\n			a.session.Confirm(time.Now())"}},
	},
	{
		"an expired session is replaced with a new one", "./internal/zksession", "TestAnExpiredSessionIsNotReplaced",
		[]edit{{"internal/zksession/dialer.go", "		s.end(fmt.Errorf(\"%w: it has expired\", ErrEnded))\n		return s.Err()\n", "		return nil\n"}},
	},
	{"TxLock drops a deadlock on a new name", "./mysql", "TestNoUpdateIsLostOnNewNames/TxLock", droppedDeadlock},
	{"TxLock drops the error of a statement", "./mysql", "TestFailEachStatement/TxLock", []edit{droppedError}},
	{
		"tokens after a crash ignore the bound", "./pg", "TestTokensRiseThroughCrashesAlthoughTheClockGoesBack",
		[]edit{{"pg/token.go", "SELECT true, b.bound, b.bound FROM (", "SELECT true, 0, b.bound FROM ("}},
	},
	{
		"a batch has a rule of its own for tokens", "./pg", "TestABatchTakesARowAsASingleTakeDoes",
		[]edit{{"internal/pgstore/lease_batch_take.go", "EXCLUDED.token - $5::bigint", "EXCLUDED.token - $5::bigint - 1"}},
	},
	{
		"a batch misses a change to the single release", "./pg", "TestABatchReleasesARowAsASingleReleaseDoes",
		[]edit{{"internal/pgstore/lease_sql.go", "- 30, 1):] || $2::uuid\nWHERE", "- 29, 1):] || $2::uuid\nWHERE"}},
	},
	{
		"a batch is undone without a tombstone", "./pg", "TestCarts/Faults/free_names,_last",
		[]edit{{"internal/pgstore/lease_batch_take.go", "l.Undo(ctx, rs[0])", "ctx.Err()"}},
	},
}

var noFloor = []edit{{"redis/tokens.lua", "if passed then", "if true then"}}

// droppedError makes TxLock lose the error of the statement that issues the token.
var droppedError = edit{
	"mysql/txlock.go", "		return 0, err\n	}\n	if token != 0 {\n",
	"		return 0, nil\n	}\n	if token != 0 {\n",
}

// droppedDeadlock makes TxLock look for the counter with an UPDATE first, so that callers with new names
// deadlock in the gaps that it locks, and then lose the error.
var droppedDeadlock = []edit{
	{
		"mysql/txlock.go", "	token, err := l.issue(ctx, enterCounterSQL)\n",
		"	_, _ = l.exec(ctx, \"UPDATE $locks SET token = token WHERE lock_key = $key\")\n" +
			"	token, err := l.issue(ctx, enterCounterSQL)\n",
	},
	droppedError,
}

// race is how this test was built, so that most of it need not be built anew.
func race() string {
	info, _ := debug.ReadBuildInfo()
	on := info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	return fmt.Sprintf("-race=%v", on)
}

// The table of switched-off guards contains pieces of the code. This test notices quickly if the code has changed.
func TestSabotagesMatchTheCode(t *testing.T) {
	for _, s := range sabotages {
		for _, e := range s.edits {
			text, err := os.ReadFile(filepath.Join("../../..", filepath.FromSlash(e.file)))
			require.NoError(t, err)
			require.Contains(t, string(text), e.old, "%s: %s has changed: bring the table up to date", s.name, e.file)
		}
	}
}

// The torture run, or another test, must notice each switched-off guard.
func TestSabotageIsSeen(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	for _, s := range sabotages {
		t.Run(s.name, func(t *testing.T) {
			dir := t.TempDir()
			changed := make(map[string]string)
			for i, e := range s.edits {
				path := filepath.Join(root, filepath.FromSlash(e.file))
				now := path
				if changed[path] != "" {
					now = changed[path]
				}
				text, err := os.ReadFile(now)
				require.NoError(t, err)
				require.Equal(t, 1, strings.Count(string(text), e.old), "%s has changed: bring this table up to date", e.file)
				changed[path] = filepath.Join(dir, strings.Repeat("x", i+1)+filepath.Base(path))
				require.NoError(t, os.WriteFile(changed[path], []byte(strings.Replace(string(text), e.old, e.with, 1)), 0o600))
			}
			overlay, err := json.Marshal(map[string]any{"Replace": changed})
			require.NoError(t, err)
			file, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "torture.test")
			require.NoError(t, os.WriteFile(file, overlay, 0o600))
			if strings.HasPrefix(s.backend, "./") {
				test := exec.CommandContext(t.Context(), "go", "test", "-vet=off", race(), "-overlay", file, "-run", "^"+s.check+"$", s.backend)
				test.Dir = root
				out, err := test.CombinedOutput()
				require.Error(t, err, "nothing was seen")
				require.Contains(t, string(out), "--- FAIL: "+s.check, "something else was seen")
				return
			}
			out, err := exec.CommandContext(t.Context(), "go", "test", "-c", race(), "-overlay", file, "-o", binary, ".").CombinedOutput()
			require.NoError(t, err, "%s", out)

			// What happens to whom is a matter of luck, too, on a busy machine above all.
			for seed := 1; seed <= 5; seed++ {
				run := exec.CommandContext(t.Context(), binary, "-test.run=TestTorture", "-backend="+s.backend, "-duration="+lasts.String(), fmt.Sprint("-seed=", seed))
				run.Env = append(os.Environ(), "TMPDIR="+dir) // what it keeps is of no further use
				if out, err = run.CombinedOutput(); err != nil && strings.Contains(string(out), s.check+": ") {
					break
				}
				t.Logf("not seen with seed %d: %v", seed, err)
			}
			require.Error(t, err, "nothing was seen:\n%s", out)
			require.Contains(t, string(out), s.check+": ", "something else was seen")
			for line := range strings.Lines(string(out)) {
				if strings.Contains(line, s.check+": ") {
					t.Log(strings.TrimSpace(line))
					break
				}
			}
		})
	}
}
