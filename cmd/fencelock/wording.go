//go:build unix

package main

import (
	"encoding/hex"
	"errors"
	"regexp"

	"github.com/fencelock/fencelock"
)

// The library's errors and findings tell Go programmers which function or option to use.
// rewordings says the same in the terms of the command. They apply in this order.
var rewordings = []struct {
	library *regexp.Regexp
	command string
}{
	// The function that has failed.
	{regexp.MustCompile(`\b(?:pg|mysql|redis|redlock|etcd|zk|kube)\.(?:New\w*|Migrate|Prune): `), ""},

	// Options that the command has.
	{regexp.MustCompile(`a bare number counts nanoseconds, `), ""},
	{regexp.MustCompile(`(\d) ?\* ?time\.Second`), "${1}s"},
	{regexp.MustCompile(`(\d) ?\* ?time\.Millisecond`), "${1}ms"},
	{goOption("TTL"), "--ttl $1"},
	{goOption("Wait"), "--wait $1"},
	{goOption("MinHold"), "--min-hold $1"},
	{goOption("Prefix"), "--prefix $1"},
	{goOption("Retention"), "--retention $1"},
	{regexp.MustCompile(`the option NodeTimeout\(\S+\) or the TTL|the option TTL`), "--ttl"},
	{regexp.MustCompile(`\bset the TTL to\b`), "use --ttl"},
	{regexp.MustCompile(`(a new|another) (?:fencelock\.)?Prefix\b`), "$1 --prefix"},

	// Options that it does not have.
	{regexp.MustCompile(`(?:, and check| or in) the option TablePrefix`), ""},
	{regexp.MustCompile(`; [^;]*(?:in Go, |MinReplicas\(|the option (?:Schema|TablePrefix))[^;]*`), ""},

	// Functions that are commands.
	{regexp.MustCompile(`call (?:\w+\.)?Migrate(?:,? or run \w+/schema\.sql(?: \([^()]*\))?)?`), "run fencelock migrate"},
	{regexp.MustCompile(`\b(use|that) Status\b`), "$1 fencelock status"},
	{regexp.MustCompile(`\band Prune\b`), "and fencelock prune"},
	{regexp.MustCompile(`\bbut Break\b`), "but fencelock release"},

	// Constructors and settings of clients, which are parts of the URL.
	{regexp.MustCompile(`\b(use|or) (?:\w+\.)?NewLease(?: or TxLock)?`), "$1 leases (a URL without +advisory or +row)"},
	{regexp.MustCompile(`\bNewRow\b`), "+row locks"},
	{regexp.MustCompile(`create the client with redis\.NewClusterClient|pass a redis\.ClusterClient`), "begin the URL with redis+cluster://"},
	{regexp.MustCompile(`use redis\.NewFailoverClient`), "begin the URL with redis+sentinel://"},
	{regexp.MustCompile(`\bin the DSN\b`), "in the URL"},
	{regexp.MustCompile(`\bReadTimeout: `), "?read_timeout="},
	{regexp.MustCompile(`\bReadTimeout\b`), "read_timeout"},
	{regexp.MustCompile(`, MaxRetries: `), "&max_retries="},
	{regexp.MustCompile(`\bMaxRetries\b`), "max_retries"},
}

// goOption matches a call of an option, and captures its argument.
func goOption(name string) *regexp.Regexp {
	return regexp.MustCompile(`(?:option )?(?:\w+\.)?\b` + name + `\(([^()]+)\)`)
}

// quoted matches what stands in quotes or backquotes: a name of the user's, or a command to paste.
// An apostrophe within a word is no quote.
var quoted = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\B'[^' ]*'\B|` + "`[^`]*`")

// reword replaces the Go in a text of the library: "use TTL(20s)" becomes "use --ttl 20s". What is
// quoted stays as it is: it is written in hex while the rules apply, so that none of them matches it.
func reword(text string) string {
	text = replaceQuoted(text, func(s string) string { return hex.EncodeToString([]byte(s)) })
	for _, r := range rewordings {
		text = r.library.ReplaceAllString(text, r.command)
	}
	return replaceQuoted(text, func(s string) string {
		if plain, err := hex.DecodeString(s); err == nil {
			return string(plain)
		}
		return s
	})
}

// replaceQuoted replaces what stands between each pair of quotes by the result of f.
func replaceQuoted(text string, f func(string) string) string {
	return quoted.ReplaceAllStringFunc(text, func(s string) string { return s[:1] + f(s[1:len(s)-1]) + s[:1] })
}

// mayNameGo reports false for the errors that name a holder, a file or a program without quotes.
// They have no advice for Go programmers.
func mayNameGo(code int, err error) bool {
	return !errors.Is(err, fencelock.ErrHeld) && code != exitFile && code != exitNotRunnable && code != exitNotFound
}
