//go:build unix

package main

import (
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Three rules keep passwords out of messages:
//
//  1. The errors of parse quote nothing but the scheme.
//  2. Clients get a password whole and escaped, so they can only quote it whole. Then output.hide
//     finds it.
//  3. If we cannot be sure where a password ends, no client's error is printed at all; see
//     address.ambiguity.

const secretWords = `(?i:passw|secret|token)`

var (
	secretKey        = regexp.MustCompile(secretWords)
	secretParameter  = regexp.MustCompile(`[?&]\w*` + secretWords + `\w*=`)
	escapedParameter = regexp.MustCompile(secretParameter.String() + `[^&]*%`)
	passwordSetting  = regexp.MustCompile(`(?i)(^|[\s;=])\w*(password|pwd)\s*=`) // as in libpq's "host=… password=…"
)

// isSecret reports whether the value of a parameter may be a password.
func isSecret(key string) bool { return key != tokenFileKey && secretKey.MatchString(key) }

// usualKeys are parameters that nobody would take for the rest of a password.
var usualKeys = []string{
	"application_name", "connect_timeout", "dbname", "host", "password", "port", "sentinel_password", "sentinel_username",
	"skip_verify", "sslcert", "sslkey", "sslmode", "sslpassword", "sslrootcert", "target_session_attrs", "user",
	"dial_timeout", "max_retries", "pool_size", "read_timeout", "write_timeout", // of go-redis
}

// ambiguityOfQuery says whether what follows a password in the query could be a part of it.
func ambiguityOfQuery(query string) string {
	afterSecret := false
	for pair := range strings.SplitSeq(query, "&") {
		key, _, _ := strings.Cut(pair, "=")
		if afterSecret && !slices.Contains(usualKeys, key) {
			return "the URL has an & after a password; in a password, write & as %26, and make the password the last parameter"
		}
		afterSecret = afterSecret || isSecret(key)
	}
	return ""
}

// secrets returns the passwords in the URL, in all forms in which an error could quote them.
func (a address) secrets() (all []string) {
	add := func(s string) {
		if s != "" {
			all = append(all, s, unquoted(s), url.QueryEscape(s), url.PathEscape(s), url.UserPassword("", s).String()[1:])
		}
	}
	password, _ := a.user.Password()
	add(password)
	if password == "" && strings.HasPrefix(a.scheme, "redis") { // redis-cli reads redis://PASSWORD@HOST
		add(a.user.Username())
	}
	_, query, _ := strings.Cut(a.tail, "?")
	for pair := range strings.SplitSeq(query, "&") {
		rawKey, written, _ := strings.Cut(pair, "=")
		if key, _ := url.QueryUnescape(rawKey); isSecret(key) { // parse has checked the escapes
			value, _ := url.QueryUnescape(written)
			add(written)
			add(value)
		}
	}
	return all
}

// unquoted returns s as the verb %q prints it, without the quotes.
func unquoted(s string) string {
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}

// mayHaveSecret reports false only if text is a URL that surely contains no password.
func mayHaveSecret(text string) bool {
	a, err := parse(text)
	return err != nil || a.ambiguity != "" || len(a.secrets()) > 0
}

// misplacedSecrets returns the arguments that look like a URL or a DSN with a password. In the
// wrong place, such as that of the program, an error would quote one. It adds secretsAfterCR.
func misplacedSecrets(args []string) (all []string) {
	for _, arg := range args {
		all = append(all, secretsAfterCR(arg)...)
		if strings.HasPrefix(arg, "-") {
			_, arg, _ = strings.Cut(arg, "=")
		}
		inURL := strings.Contains(arg, ":") && (strings.Contains(arg, "@") || secretParameter.MatchString(arg))
		if inURL || passwordSetting.MatchString(arg) {
			all = append(all, arg, unquoted(arg))
		}
	}
	return all
}

// secretsAfterCR returns the laterLines of value, in the forms in which an error could quote them.
func secretsAfterCR(value string) []string {
	lines := strings.TrimRightFunc(laterLines.FindString(value), unicode.IsSpace)
	if lines == "" {
		return nil
	}
	return []string{lines, unquoted(lines)}
}
