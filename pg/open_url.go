package pg

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// pgx takes the rest of an unescaped password for a host, a database or a parameter. Its errors and
// those of the server quote these, and we cannot change the error of a later login. So Open refuses
// such an address.

var (
	errStrayAt = errors.New("the URL has an @ that pgx may misread; in a user name, password, " +
		"database or parameter, write %40 for @ and %2F for /")
	errStrayPassword = errors.New("a password may have run into another part of the address; " +
		"the form is postgres://user:password@host/database?a=b with percent-encoding, " +
		"or host=h password='p'")
)

var (
	passwordKey   = regexp.MustCompile(`(?i)password\s*=`)
	parameterName = regexp.MustCompile(`^[\pL\w.$-]*$`)

	// freeText matches the start of a parameter whose value can have an @. The last alternative is
	// for the server's settings, such as application_name or app.tenant.
	freeText = regexp.MustCompile(`^(user|password|host|dbname|database|options|role|service|` +
		`passfile|servicefile|(ssl|krb)[a-z]+|\w+[_.][\w.]+)=`)
)

// parseAddress is pgxpool.ParseConfig, but no error of it or of a login shows the password.
func parseAddress(address string) (*pgxpool.Config, error) {
	if hasStrayAt(address) {
		return nil, errStrayAt
	}
	config, err := pgxpool.ParseConfig(address)
	if err != nil {
		return nil, withoutPassword(address, err)
	}
	if hasStrayPassword(&config.ConnConfig.Config) {
		return nil, errStrayPassword
	}
	return config, nil
}

func cutScheme(address string) (rest string, isURL bool) {
	if rest, isURL = strings.CutPrefix(address, "postgres://"); isURL {
		return rest, true
	}
	return strings.CutPrefix(address, "postgresql://")
}

// hasStrayAt reports whether an @ at which pgx does not end the password may be meant to end it.
func hasStrayAt(address string) bool {
	rest, isURL := cutScheme(address)
	if !isURL {
		return false
	}
	if end := strings.IndexAny(rest, "@/"); end >= 0 && rest[end] == '@' {
		if strings.Contains(rest[:end], "?") && passwordKey.MatchString(rest[:end]) {
			return true // the URL has no path, so pgx takes its parameters for a user
		}
		rest = rest[end+1:]
	}
	hostsAndDatabase, query, _ := strings.Cut(rest, "?")
	for parameter := range strings.SplitSeq(query, "&") {
		if strings.Contains(parameter, "@") && !freeText.MatchString(parameter) {
			return true
		}
	}
	return strings.Contains(hostsAndDatabase, "@")
}

// hasStrayPassword finds a wrong separator, an empty value as in "user= password=p", a URL as the
// value of host or dbname, and a URL of another scheme, which pgx takes for a parameter's name.
func hasStrayPassword(config *pgconn.Config) bool {
	for name := range config.RuntimeParams {
		if !parameterName.MatchString(name) {
			return true
		}
	}
	shown := []string{config.User, config.Database, config.Host}
	for _, fallback := range config.Fallbacks {
		shown = append(shown, fallback.Host)
	}
	text := strings.Join(shown, ",")
	return passwordKey.MatchString(text) || strings.Contains(text, "://")
}

// withoutPassword removes the address from an error of pgx, which cannot always mask its password.
// If we cannot tell where the password ends, it also drops a cause that quotes the address.
func withoutPassword(address string, err error) error {
	parseErr, ok := errors.AsType[*pgconn.ParseConfigError](err)
	if !ok {
		return errStrayPassword
	}
	parseErr.ConnString = "the URL"
	text := parseErr.Error()
	if passwordKey.MatchString(text) {
		return errStrayPassword
	}
	_, isURL := cutScheme(address)
	endIsUnknown := passwordKey.MatchString(address) || !isURL && strings.Contains(address, "@")
	if endIsUnknown && strings.Contains(text, `"`) {
		reason, _, _ := strings.Cut(text, " (")
		return fmt.Errorf("%s (the details are hidden, because they could show a password)", reason)
	}
	return parseErr
}
