//go:build unix

package main

import (
	"encoding/json"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func on(url string) []string { return []string{"FENCELOCK_ON=" + url} }

func TestAPasswordWithASlashWorksAndStaysSecret(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t)
	server.Do("ACL", "SETUSER", "job", "on", ">Ab3/xYz9#w==", "~*", "&*", "+@all")
	code, stdout, stderr := fence(t, on(" Valkey://job:Ab3/xYz9#w==@"+server.Addr()+"\n"), "run", "--name", "x", "--", "env").wait()
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "FENCELOCK_TOKEN=")
	require.NotContains(t, stdout, "FENCELOCK_ON")

	code, _, stderr = fence(t, on("redis://job:Ab3/xYz9Qw==@"+server.Addr()), "run", "--json", "--name", "x", "--", "true").wait()
	require.Equal(t, exitUnreachable, code)
	require.Contains(t, stderr, "WRONGPASS")
	require.NotRegexp(t, "Ab3|xYz9", stderr)
}

func TestAPostgresPasswordMayContainAHash(t *testing.T) {
	t.Parallel()
	u, err := url.Parse(postgres(t, "postgres"))
	require.NoError(t, err)
	if _, has := u.User.Password(); has {
		t.Skip("this server checks passwords")
	}
	code, _, stderr := fence(t, on("postgres://"+u.User.Username()+":a#b/c@"+u.Host+u.RequestURI()), "migrate").wait()
	require.Zero(t, code, stderr)
}

// This could also be a user, a password that begins with digits and has a slash, and the host db.
func TestAnAmbiguousURLIsExplainedAndNotQuoted(t *testing.T) {
	t.Parallel()
	code, _, stderr := fence(t, on("postgres://"+nobody(t)+"/zqzq@db/x"), "status", "--name", "x").wait()
	require.Equal(t, exitUnreachable, code)
	require.Contains(t, stderr, "write / as %2F")
	require.NotContains(t, stderr, "zqzq")
}

func TestAURLInTheWrongPlaceIsNotPrinted(t *testing.T) {
	t.Parallel()
	secret := "redis://:zqzq=\"zqzq@" + nobody(t)
	for _, args := range [][]string{
		{secret}, {"run", "--name", "x", secret}, {"run", "--ttl", secret}, {"run", "--busy-code=" + secret}, {"status", "-on" + secret},
		{"-on" + secret}, {"run", "--name", "x", "--on", "redis://:zqzq", "zqzq@host", "--", "true"},
		{"run", "--name", "x", "--on", "postgres://" + nobody(t) + "/d?password=a", "zqzq", "--", "true"},
	} {
		code, stdout, stderr := fence(t, on(""), args...).wait()
		require.NotZero(t, code, args)
		require.NotContains(t, stdout+stderr, "zqzq", args)
	}
}

func TestFencelockRunsInsideFencelock(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	self, err := os.Executable()
	require.NoError(t, err)
	code, stdout, stderr := p.fence("run", "--", "env", mainEnv+"=1", self, "run", "--name", "y", "--prefix", p.prefix, "--", "printenv", "FENCELOCK_NAME").wait()
	require.Zero(t, code, stderr)
	require.Equal(t, "y\n", stdout)
}

func TestNamesStayText(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	const name = "a\x1b[2J\u009b\nheld      no"
	testlock.Acquire(t, p, name)
	for _, args := range [][]string{{"status"}, {"status", "--json"}, {"run", "--try"}, {"run", "--try", "--json"}} {
		args = append(args, "--prefix", p.prefix, "--name", name)
		if args[0] == "run" {
			args = append(args, "true")
		}
		_, stdout, stderr := fence(t, p.env, args...).wait()
		require.NotRegexp(t, "\x1b|\u009b|\nheld +no", stdout+stderr, args)
		require.Contains(t, stdout+stderr, "[2J", args)
		if args[1] == "--json" {
			var s struct{ Name string }
			require.NoError(t, json.Unmarshal([]byte(stdout), &s))
			require.Equal(t, name, s.Name)
		}
	}
	var text strings.Builder
	require.NoError(t, printStatus(&text, false, "größe", fencelock.Status{Held: true, Holder: "a\nb\xff", Waiters: -1}))
	require.Equal(t, "name      größe\nheld      yes\nholder    \"a\\nb\\xff\"\n", text.String())
}

func TestAMistakeFailsAtOnceAndSaysWhatToWrite(t *testing.T) {
	t.Parallel()
	env := on("redis://" + testserver.SharedRedis(t).Addr())
	for line, want := range map[string]string{
		"run --name x --ttl 30 true":  "write --ttl 30s",
		"run --name x --wait=1d true": "as in --wait 30s",
		"run --name --try true":       "--name has no value, because --try follows it; write it as in --name nightly",
		"run --name -- true":          "--name has no value",
		"status --name":               "as in --name nightly",
		"check --accept":              "as in --accept persistence",
		"frobnicate":                  `there is no command "frobnicate"; see fencelock help`,
		"rnu --name x -- true":        `there is no command "rnu"; see fencelock help`,
		"--name x run true":           "the command comes first",
		"run --nxme x true":           `there is no option "--nxme"; see fencelock run --help`,
		"break --name x":              "--force",
		"prune --json":                "the option Prunable and call Fence.Prune",
		"prune":                       "prune is for PostgreSQL and MySQL",
		"run --wait 1h --name " + strings.Repeat("x", 9000) + " true":                 "at most 8192",
		"run --wait 1h --prefix fencelock/ --name {fencelock/x}:state:fencelock true": "reserved",
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			code, _, stderr := fence(t, env, strings.Fields(line)...).wait()
			require.Equal(t, exitUsage, code, stderr)
			require.Contains(t, stderr, want)
		})
	}
}

func TestANameMayLookLikeAnOption(t *testing.T) {
	t.Parallel()
	code, stdout, stderr := somewhere(t).do("run --name=--try printenv FENCELOCK_NAME")
	require.Zero(t, code, stderr)
	require.Equal(t, "--try\n", stdout)
}

func TestBreakAndVersionAreCommands(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	testlock.Acquire(t, p, "x")
	code, _, stderr := p.fence("break", "--force").wait()
	require.Zero(t, code, stderr)
	require.False(t, p.status().Held)

	code, stdout, _ := fence(t, nil, "version").wait()
	require.Zero(t, code)
	require.Regexp(t, `^fencelock version \S+`, stdout)
}

func TestPressingTabReleasesNothing(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	testlock.Acquire(t, p, "x")
	for _, line := range []string{"release --force", "release --force --", "-- release --force"} {
		args := strings.Fields(line + " --name x --prefix " + p.prefix + " " + completionFlag)
		code, _, stderr := fence(t, p.env, args...).wait()
		require.Zero(t, code, stderr)
		require.True(t, p.status().Held, line)
	}
}

func TestTabOffersCommandsAndOptionsOrLeavesTheWordToTheShell(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"":                `(?s)^admit\n.*\nrun\n`,
		"break --f":       `^--force\n$`,
		"replace f --a":   `^--allow-network-fs\n$`,
		"run --try":       `^$`,
		"run --name x --": `^$`,
		"run ls --t":      `^$`,
	} {
		code, stdout, stderr := fence(t, nil, append(strings.Fields(line), completionFlag)...).wait()
		require.Zero(t, code, stderr)
		require.Regexp(t, want, stdout, line)
	}
}

func TestOnlyScriptsThatDoNotEvaluateTheLineAreOffered(t *testing.T) {
	t.Parallel()
	for _, shell := range []string{"bash", "zsh", "fish"} {
		code, script, stderr := fence(t, nil, "completion", shell).wait()
		require.Zero(t, code, stderr)
		require.Contains(t, script, "fencelock")
		require.NotContains(t, script, "eval ", shell)
	}
	for _, line := range []string{"completion pwsh", "completion"} {
		code, script, stderr := fence(t, nil, strings.Fields(line)...).wait()
		require.Equal(t, exitUsage, code, line)
		require.Empty(t, script, line)
		require.Contains(t, stderr, "bash, zsh or fish", line)
	}
	_, help, _ := fence(t, nil, "completion", "--help").wait()
	require.Contains(t, help, "fencelock completion zsh")
	require.NotRegexp(t, "(?i)pwsh|powershell", help)
}

// A script that registers "complete -c fencelock -f" for every position turns file names off.
func TestFishIsToldTheOptionsAndKeepsOfferingFiles(t *testing.T) {
	t.Parallel()
	code, script, stderr := fence(t, nil, "completion", "fish").wait()
	require.Zero(t, code, stderr)
	require.Contains(t, script, "-l linger")
	require.NotContains(t, script, "complete -c fencelock -f")
}

func TestHelpHasAHelpOption(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"help --help", "h -h", "help run --help", "help --help run", "completion help --help"} {
		code, stdout, stderr := fence(t, nil, strings.Fields(line)...).wait()
		require.Zero(t, code, stderr)
		require.Contains(t, stdout, "USAGE")
	}
}

func TestBashCompletesOptionsAndPrograms(t *testing.T) {
	t.Parallel()
	bash := testserver.Binary(t, "install bash", "bash")
	_, script, _ := fence(t, nil, "completion", "bash").wait()
	file := filepath.Join(t.TempDir(), "completion")
	require.NoError(t, os.WriteFile(file, []byte(script), 0o600))
	for line, want := range map[string]string{
		"pr":                      `^prune$`,
		"run --":                  `^--busy-code .*--try .*--wait$`,
		"rep":                     `^replace$`,
		"replace f --a":           `^--allow-network-fs$`,
		"replace f -- printen":    `\bprintenv\b`,
		"check --a":               `^--accept$`,
		"break --f":               `^--force$`,
		"run --name x -- printen": `\bprintenv\b`,
		"run --name x -- ls --":   `^$`,
	} {
		_, stdout, stderr := execute(t, nil, bash, "-c",
			`. "$0"; COMP_WORDS=(fencelock $1); COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); _fencelock; printf %s "${COMPREPLY[*]}"`, file, line).wait()
		require.Empty(t, stderr)
		require.Regexp(t, want, stdout, line)
	}
}

func TestAnUnknownSchemeNamesThoseThatExist(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"file:///var/lock/x":     `"file"; use .*postgres, redis, .*zk`,
		"unix:///run/redis.sock": `"unix"; use .*postgres, redis, .*zk`,
		"s3://bucket/locks":      `"s3"; use .*postgres, redis, .*zk`,
		"redis+ring://NOBODY":    `"redis\+ring"; use redis, redis\+cluster, redis\+redlock or redis\+sentinel`,
	} {
		code, _, stderr := fence(t, on(atNobody(t, url)), "status", "--name", "x").wait()
		require.Equal(t, exitUsage, code, stderr)
		require.Regexp(t, want, stderr)
	}
}

func TestRetentionSetsHowLongRedisKeepsAName(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	code, _, stderr := p.fence("run", "--retention", "500h", "true").wait()
	require.Zero(t, code, stderr)
	require.InDelta(t, 500*3600, p.server.Do("TTL", p.prefix+"{"+p.prefix+"x}:state:fencelock"), 3600)

	for url, want := range map[string]string{
		"redis://NOBODY":                         "Retention(1s) is too short: the minimum is",
		"redis+redlock://NOBODY,NOBODY2,NOBODY3": "--retention is only for",
		"postgres://NOBODY/x":                    "--retention is only for",
	} {
		code, _, stderr = fence(t, on(atNobody(t, url)), "run", "--name", "x", "--retention", "1s", "true").wait()
		require.Equal(t, exitUsage, code, stderr)
		require.Contains(t, stderr, want)
	}
}

func TestRedisSaysThatThePasswordIsMissing(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t)
	server.Do("CONFIG", "SET", "requirepass", "zqzq")
	for _, args := range [][]string{{"run", "--name", "x", "true"}, {"run", "--try", "--name", "x", "true"}, {"status", "--name", "x"}, {"list"}} {
		code, _, stderr := fence(t, on(patientRedis(server.Addr())), args...).wait()
		require.Equal(t, exitUnreachable, code, stderr)
		require.Contains(t, stderr, "NOAUTH", args)
	}
	code, findings := checked(t, on(patientRedis(server.Addr())))
	require.Equal(t, exitUnsafe, code)
	findings.Require(t, "trial", fencelock.LevelFailure, "NOAUTH")
}
