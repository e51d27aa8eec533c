package mysqldsn

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	sqldriver "github.com/go-sql-driver/mysql"
)

const form = "the form is user:password@tcp(host:3306)/database?a=b"

var errStrayPassword = errors.New("a password may have run into another part of the DSN; " + form)

var (
	passwordKey = regexp.MustCompile(`(?i)[?&; ]password=`)
	usualServer = regexp.MustCompile(`^(tcp[46]?|unix)(\(|$)`)
	otherServer = regexp.MustCompile(`^([^:(]+\(.*\))?$`) // a registered network, or the default
	laterServer = regexp.MustCompile(`@[\w.-]+(\(|:\d)`)
)

// parseDSN is the driver's ParseDSN, but no error of it or of a login shows the password.
func parseDSN(dsn string) (*sqldriver.Config, error) {
	if hasStrayPassword(dsn) {
		return nil, errStrayPassword
	}
	config, err := sqldriver.ParseDSN(dsn)
	if err != nil {
		return nil, fmt.Errorf("%w (%s)", err, form)
	}
	return config, nil
}

// hasStrayPassword reports whether the driver may take a part of the password for a network, a
// database or a parameter, which errors quote. It ends the password at the last @ before the last
// slash, so that happens if the DSN lacks its own @ or slash.
func hasStrayPassword(dsn string) bool {
	head, tail, found := strings.CutLast(dsn, "/")
	if !found {
		return false // the driver's error quotes nothing
	}
	at := strings.LastIndex(head, "@")
	switch server := head[at+1:]; {
	case passwordKey.MatchString(dsn):
		return true
	case usualServer.MatchString(server), at >= 0 && !strings.Contains(tail, "@"):
		return false
	default:
		return !otherServer.MatchString(server) || laterServer.MatchString(tail)
	}
}
