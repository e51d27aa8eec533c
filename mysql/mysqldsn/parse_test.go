package mysqldsn

import (
	"fmt"
	"strings"
	"testing"

	sqldriver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testpassword"
)

// quotable returns what the error of a login can quote, apart from the parameters.
func quotable(c *sqldriver.Config) string { return fmt.Sprintln(c.User, c.Net, c.Addr, c.DBName) }

func TestNoErrorOfOpenOrOfALoginShowsAPassword(t *testing.T) {
	for _, form := range []string{
		"app:PASSWORD@tcp(db:3306)/shop",
		"app:PASSWORD@tcp(db:3306)/shop?timeout=5",
		"app:PASSWORD@tcp(db:3306)/shop?loc=Europe/Berlin",
		"app:PASSWORD@tcp(db:3306)",
		"app:PASSWORD@tcp(db:3306)shop?tls=true",
		"app:PASSWORD@unix(/run/mysqld.sock)",
		"app:PASSWORD@db:3306/shop",
		"app:PASSWORD@db:3306",
		"mysql://app:PASSWORD@db:3306/shop",
		"mysql://app:PASSWORD@db:3306",
		"app@tcp(db:3306)/shop?password=PASSWORD",
		"jdbc:mysql://db/shop?user=app&password=PASSWORD",
		"host=db password=PASSWORD",
	} {
		shown := 0
		for password := range testpassword.Unescaped() {
			dsn := strings.Replace(form, "PASSWORD", password, 1)
			config, err := configFor(dsn)
			text := fmt.Sprint(err)
			if err == nil {
				text = fmt.Sprint(quotable(config), config.Params)
			}
			if testpassword.ShowsIn(text) {
				if shown++; shown <= 3 {
					t.Errorf("%s shows its password: %s", dsn, text)
				}
			}
		}
		assert.Zero(t, shown, form)
	}
}

func TestAPasswordNeedsNoEscaping(t *testing.T) {
	for password := range testpassword.Unescaped() {
		for _, rest := range []string{"tcp(db)/shop", "/", "tcp(db)/shop@primary?@@wait_timeout=9"} {
			config, err := configFor("app:" + password + "@" + rest)
			require.NoError(t, err, password, rest)
			require.Equal(t, password, config.Passwd)
		}
	}
}

func TestOpenReadsAnUnusualDSNAsTheDriverDoes(t *testing.T) {
	for _, dsn := range []string{
		"",
		"/",
		"tcp([::1]:3306)/shop",
		"unix(/run/mysqld.sock)/shop",
		"app@unix/shop",
		"app@tenant#cluster:secret@tcp6(db)/shop",
		"app:password=1@tcp(db)/shop",
		"app:secret@tcp(db)/@primary",
		"app:secret@tcp(db)/shop:-80@replica",
		"app:secret@project:region:instance(db)/shop",
		"app:secret@cloudsql-mysql(project:region:instance)/shop@primary",
		"app:secret@tcp(db)/shop?sql_mode=CONCAT(@@sql_mode,',ANSI')&@tenant='a@b'",
		"app:secret@tcp(db)/shop?connectionAttributes=owner:a@b,host:c@d:1",
	} {
		want, err := sqldriver.ParseDSN(dsn)
		require.NoError(t, err, dsn)
		got, err := configFor(dsn)
		if assert.NoError(t, err, dsn) {
			assert.Equal(t, quotable(want), quotable(got))
			assert.Equal(t, want.Passwd, got.Passwd)
		}
	}
}

func TestATypoKeepsTheReasonOfTheDriver(t *testing.T) {
	const user = "app:a/b@c@"
	for dsn, want := range map[string]string{
		user + "tcp(db)/shop?timeout=5":           "missing unit",
		user + "tcp(db)/shop@primary?timeout=5":   "missing unit",
		user + "tcp(db)/shop?@@sql_mode=1&tls=on": "unknown config name: on",
		user + "tcp(db)/shop?parseTime=yes":       "invalid bool value: yes",
		user + "tcp(db)/shop?loc=Europe/Berlin":   "escape",
		user + "tcp(db/shop":                      "missing closing brace",
		user + "db:3306/shop":                     "network 'db:3306' unknown",
		"app:secret@tcp(db)":                      "missing the slash",
	} {
		_, err := configFor(dsn)
		assert.ErrorContains(t, err, want, dsn)
	}
}

func TestAMissingAtIsRefused(t *testing.T) {
	for _, dsn := range []string{"app:hunter/shop", "app:hunter.tcp(db)/shop", "app:hunter(db)/shop"} {
		_, err := configFor(dsn)
		if assert.ErrorContains(t, err, "user:password@tcp(host:3306)/database", dsn) {
			assert.NotContains(t, err.Error(), "hunter")
		}
	}
}
