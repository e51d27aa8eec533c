package compat

import (
	"net"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

type postgresStore struct {
	t  *testing.T
	db *testserver.Postgres
}

func servePostgres(t *testing.T) func(*testing.T) store {
	server := testserver.StartPostgres(t)
	return func(t *testing.T) store { return postgresStore{t, server.NewDatabase(t)} }
}

func (p postgresStore) addrs() []string { return []string{p.db.URL()} }

func (p postgresStore) inFuture(f func([]string)) {
	step := time.Until(harness.Future)
	p.db.StepClock(step)
	defer p.db.StepClock(-step)
	f(p.addrs())
}

// postgresNoise matches comments, empty lines, and what depends on the version of pg_dump.
var postgresNoise = regexp.MustCompile(`(?m)^(--.*|SET .*|SELECT pg_catalog.*|\\.*|)\n`)

func (p postgresStore) dump() string {
	program := testserver.Binary(p.t, "install postgresql-client", "pg_dump")
	return postgresNoise.ReplaceAllString(harness.Output(p.t, ".", program, "--inserts", "--no-owner", "--no-acl", p.db.URL()), "")
}

// load connects as the ordinary user, who has to own the tables.
func (p postgresStore) load(text string) {
	conn, err := pgx.Connect(p.t.Context(), p.db.URL())
	require.NoError(p.t, err)
	defer conn.Close(p.t.Context())
	_, err = conn.Exec(p.t.Context(), text)
	require.NoError(p.t, err)
}

type mysqlStore struct {
	t  *testing.T
	db *testserver.MySQL
}

func serveMySQL(t *testing.T) func(*testing.T) store {
	server := testserver.SharedMySQL(t)
	return func(t *testing.T) store { return mysqlStore{t, server.NewDatabase(t)} }
}

func (m mysqlStore) addrs() []string { return []string{m.db.DSN()} }

func (m mysqlStore) config() *mysql.Config {
	config, err := mysql.ParseDSN(m.db.DSN())
	require.NoError(m.t, err)
	return config
}

// inFuture sets the clock of each session.
func (m mysqlStore) inFuture(f func([]string)) {
	config := m.config()
	config.Params = map[string]string{"timestamp": strconv.FormatInt(harness.Future.Unix(), 10)}
	f([]string{config.FormatDSN()})
}

// mysqlNoise matches settings, and the server's default character set, which no column uses.
var mysqlNoise = regexp.MustCompile(`(?m)^(/\*|(?i:set |commit)).*\n| DEFAULT CHARSET=\w+( COLLATE=\w+)?`)

func (m mysqlStore) dump() string {
	program, config := testserver.Binary(m.t, "install mariadb-client", "mariadb-dump"), m.config()
	host, port, err := net.SplitHostPort(config.Addr)
	require.NoError(m.t, err)
	return mysqlNoise.ReplaceAllString(harness.Output(m.t, ".", program, "--no-defaults", "--skip-ssl",
		"--host="+host, "--port="+port, "--user="+config.User, "--password="+config.Passwd,
		"--compact", "--hex-blob", "--skip-extended-insert", "--skip-triggers", "--no-tablespaces", config.DBName), "")
}

func (m mysqlStore) load(text string) {
	for statement := range strings.SplitSeq(strings.TrimSuffix(text, ";\n"), ";\n") {
		m.db.Exec(statement)
	}
}
