package pg_test

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testpassword"
	"github.com/fencelock/fencelock/pg"
)

// parsed returns the config of Open, which looks up and dials nothing.
func parsed(t *testing.T, address string) (*pgxpool.Config, error) {
	locker, pool, err := pg.Open(address)
	if err != nil {
		return nil, err
	}
	defer pool.Close()
	require.NoError(t, locker.Close(t.Context()))
	return pool.Config(), nil
}

// quotable returns what the error of a login can quote.
func quotable(config *pgxpool.Config) string {
	c := config.ConnConfig
	text := fmt.Sprintln(c.User, c.Database, c.Host, c.Port, slices.Sorted(maps.Keys(c.RuntimeParams)))
	for _, fallback := range c.Fallbacks {
		text += fmt.Sprintln(fallback.Host, fallback.Port)
	}
	return text
}

func TestNoErrorOfOpenOrOfALoginShowsAPassword(t *testing.T) {
	t.Parallel()
	for _, form := range []string{
		"postgres://app:PASSWORD@db/shop",
		"postgres://app:PASSWORD@db",
		"postgresql://app:PASSWORD@db1:5432,db2:5432/shop?sslmode=disable",
		"postgres://app:PASSWORD@db/shop?sslmode=requre",
		"postgres://app@corp:PASSWORD@db/shop",
		"postgresql+psycopg://app:PASSWORD@db/shop?sslmode=disable",
		" postgres://app:PASSWORD@db/shop",
		"app:PASSWORD@tcp(db)/shop?tls=true",
		"postgres://db/shop?password=PASSWORD&sslmode=disable",
		"postgres://db:5432?password=PASSWORD",
		"postgres://db/shop&password=PASSWORD",
		"host=db password=PASSWORD sslmode=disable",
		"host=db password='PASSWORD'",
		"host=db user= password=PASSWORD",
		"host=db connect_timeout= password=PASSWORD",
		"host=db;password=PASSWORD",
		"host=db dbname=postgres://app:PASSWORD@db/shop",
		"host=postgres://app:PASSWORD@db/shop user=app",
	} {
		shown := 0
		for password := range testpassword.Unescaped() {
			address := strings.Replace(form, "PASSWORD", password, 1)
			config, err := parsed(t, address)
			text := fmt.Sprint(err)
			if err == nil {
				if strings.Contains(form, "password=") {
					// Nothing tells "password=a b=c" from a password and a setting. PostgreSQL
					// looks at b only after it has accepted the password a.
					clear(config.ConnConfig.RuntimeParams)
				}
				text = quotable(config)
			}
			if testpassword.ShowsIn(text) {
				if shown++; shown <= 3 {
					t.Errorf("%s shows its password: %s", address, text)
				}
			}
		}
		assert.Zero(t, shown, form)
	}
}

func TestOpenAcceptsEachEscapedPassword(t *testing.T) {
	t.Parallel()
	quote := strings.NewReplacer(`\`, `\\`, `'`, `\'`)
	for password := range testpassword.Unescaped() {
		for _, address := range []string{
			"postgres://" + url.UserPassword("app@corp", password).String() + "@db/shop?sslmode=disable",
			"host=db sslmode=disable password='" + quote.Replace(password) + "'",
		} {
			config, err := parsed(t, address)
			require.NoError(t, err, address)
			require.Equal(t, password, config.ConnConfig.Password)
		}
	}
}

func TestOpenReadsAnUnusualAddressAsPgxDoes(t *testing.T) {
	t.Parallel()
	for _, address := range []string{
		"",
		"postgres://",
		"postgres://app:a:b?c#d&e=f,[g]@db/shop",
		"postgres://app:password=1@db/shop",
		"postgres://app:secret@[::1]:5432,db2/shop%40eu",
		"postgres://db:5432/shop?user=app@corp.iam&password=a@b/c",
		"postgres://app:secret@db?application_name=api@host-1&app.tenant=a@b.example",
		"postgres://app:secret@db?myApp2.user=a@b",
		"postgres://app:secret@db/shop?options=-c%20role%3Da@b&lc_monetary=de_DE@euro&TimeZone=UTC",
		"postgres://app:secret@/shop?host=/run/postgresql@17/main&passfile=/home/a@b/.pgpass",
		"postgres://app:secret@%2Frun%2Fpostgresql%4017/shop",
		"host=/run/postgresql@17 user=app@corp password=a@b/c dbname=shop@eu",
		"host = db password = 'a b' options='-c app.password=x' application_name=http://a@b",
	} {
		want, err := pgxpool.ParseConfig(address)
		require.NoError(t, err, address)
		got, err := parsed(t, address)
		if assert.NoError(t, err, address) {
			assert.Equal(t, quotable(want), quotable(got))
			assert.Equal(t, want.ConnConfig.Password, got.ConnConfig.Password)
		}
	}
}

func TestATypoKeepsTheReasonOfPgx(t *testing.T) {
	t.Parallel()
	const base = "postgres://app:a%40b@db/shop"
	for address, want := range map[string]string{
		base + "?sslmode=requre":                     "sslmode is invalid",
		base + "?user=app@corp&sslmode=requre":       "sslmode is invalid",
		base + "?sslmode":                            `"sslmode"`,
		base + "?sslmode=require?connect_timeout=5":  `extra key/value separator`,
		base + "?connect_timeout=5s":                 `"5s"`,
		base + "?target_session_attrs=readwrite":     "readwrite",
		base + "?sslrootcert=/missing/openssl@3/ca":  "/missing/openssl@3/ca",
		base + "?pool_max_conns=many":                "pool_max_conns",
		base + "?default_query_exec_mode=simple":     "default_query_exec_mode",
		"postgres://app:secret@db:port/shop":         "invalid port",
		"postgres://app:secret@[::1/shop":            "IPv6",
		"postgres://app:100%@db/shop":                "percent-encoded",
		"postgres://db/shop?password=a&sslmode=on":   "sslmode is invalid",
		"host=db password='a b' sslmode=requre":      "sslmode is invalid",
		"host=db password=secret connect_timeout=5s": "invalid connect_timeout",
		"host=db password='secret":                   "unterminated quoted string",
		"host=db sslmode require port=5432":          `missing "=" after "sslmode"`,
	} {
		_, err := parsed(t, address)
		assert.ErrorContains(t, err, want, address)
		assert.NotContains(t, fmt.Sprint(err), "may have run", "the password is not to blame")
	}
}
