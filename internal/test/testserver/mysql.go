package testserver

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
)

// MySQLEnv is the environment variable with the DSN, as github.com/go-sql-driver/mysql takes it, of a running MariaDB or
// MySQL that SharedMySQL is to use. Its user must be allowed to create databases and to look at other users' threads.
const MySQLEnv = "FENCELOCK_TEST_MYSQL_DSN"

// MySQLProgramEnv is the environment variable with the path of the mariadbd or mysqld that the tests are to start.
const MySQLProgramEnv = "FENCELOCK_TEST_MYSQLD"

const mysqlAdvice = "install mariadb-server, which replaces an installed MySQL, or set " +
	MySQLProgramEnv + " to the path of a mysqld"

// MySQL is a MariaDB or MySQL server and one of its databases. A dedicated server (StartMySQL) may be paused, killed and
// restarted.
type MySQL struct {
	*Process
	client, admin *mysql.Config
}

// StartMySQL starts a MariaDB of this test's own on a free port of the loopback interface, or a MySQL if MySQLProgramEnv
// says so. args are given to the server and win over ours. One that only MariaDB knows begins with "--loose-". What was committed survives Kill, but a commit does not wait for the disk: with
// "--innodb-flush-log-at-trx-commit=1" it does, which takes the time that it takes users.
func StartMySQL(tb testing.TB, args ...string) *MySQL {
	tb.Helper()
	s, err := newMySQL(mysqlProgram(tb, mysqlAdvice), tempDir(tb), args)
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	s.endWith(tb)
	return s
}

// SharedMySQL returns the server that all tests of this binary share: the one at MySQLEnv, else one that is started by
// the first call and ended by Main. Use a database of your own (NewDatabase); it cannot be paused or killed.
func SharedMySQL(tb testing.TB) *MySQL {
	tb.Helper()
	if env := os.Getenv(MySQLEnv); env != "" {
		config, err := mysql.ParseDSN(env)
		if err != nil {
			tb.Fatalf("testserver: %s is no DSN: %v", MySQLEnv, err)
		}
		s := &MySQL{foreign(tb, MySQLEnv), config, config}
		if _, err := s.Try("SELECT 1"); err != nil {
			tb.Fatalf("testserver: %s: %v", MySQLEnv, err)
		}
		return s
	}
	program := mysqlProgram(tb, mysqlAdvice+" or set "+MySQLEnv)
	s := share(tb, func(dir string) (*MySQL, error) { return newMySQL(program, dir, mysqlShared) })
	return &MySQL{s.lend(tb, "StartMySQL"), s.client, s.admin}
}

// NewDatabase returns the same server with a new empty database. That of a shared server is dropped when the test ends.
func (s *MySQL) NewDatabase(tb testing.TB) *MySQL {
	tb.Helper()
	name := fmt.Sprintf("fencelock_%x", rand.Uint64())
	s.Exec("CREATE DATABASE " + name)
	if s.foreign != "" {
		tb.Cleanup(func() {
			if _, err := s.Try("DROP DATABASE " + name); err != nil {
				tb.Errorf("testserver: %v", err)
			}
		})
	}
	client, admin := s.client.Clone(), s.admin.Clone()
	client.DBName, admin.DBName = name, name
	return &MySQL{s.Process, client, admin}
}

// DSN returns where and as whom to connect: an ordinary user with all rights on the data of all databases and none on the
// server.
func (s *MySQL) DSN() string { return s.client.FormatDSN() }

// Addr returns host:port.
func (s *MySQL) Addr() string { return s.client.Addr }

// Via returns the DSN with another host:port, that of a Proxy.
func (s *MySQL) Via(addr string) string {
	config := s.client.Clone()
	config.Addr = addr
	return config.FormatDSN()
}

const mysqlOptionFile = "my.cnf"

// AddOption adds a line under [mysqld] in the option file of a dedicated server, for its next Restart.
func (s *MySQL) AddOption(line string) {
	s.tb.Helper()
	s.mine()
	path := filepath.Join(s.Dir(), mysqlOptionFile)
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, fmt.Appendln(text, line), 0o644)
	}
	if err != nil {
		s.tb.Fatalf("testserver: %v", err)
	}
}

// mysqlInit is run in a new data directory: the tests use an ordinary user, so that none relies on root's rights.
const mysqlInit = `FLUSH PRIVILEGES;
CREATE DATABASE fencelock;
CREATE USER fencelock@'%';
GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, ALTER, INDEX, REFERENCES, LOCK TABLES, CREATE TEMPORARY TABLES,
  CREATE VIEW, SHOW VIEW, EXECUTE, CREATE ROUTINE, ALTER ROUTINE, TRIGGER, EVENT ON *.* TO fencelock@'%';
`

// mysqldInit is run in addition if the server is a mysqld, because it lets root connect only through its socket,
// and tells no ordinary user whether it is a replica.
const mysqldInit = `CREATE USER root@'127.0.0.1';
GRANT ALL ON *.* TO root@'127.0.0.1' WITH GRANT OPTION;
GRANT REPLICATION CLIENT ON *.* TO fencelock@'%';
`

// mysqlShared spares the shared server, which nobody kills, most of the work of creating a table.
var mysqlShared = []string{
	"--innodb-file-per-table=0", "--innodb-stats-persistent=0", "--innodb-doublewrite=0", "--loose-sync-frm=0", "--loose-debug-no-sync",
}

// mysqlLog is the size of a new data directory's log, which the server must be told, too.
const mysqlLog = "--loose-innodb-log-file-size=16M"

func newMySQL(program, dir string, args []string) (*MySQL, error) {
	as, err := unprivileged("mysql")
	if err == nil {
		err = as.own(dir)
	}
	if err != nil {
		return nil, err
	}
	initialize, more := initMariaDB, []string(nil)
	if isMySQL(program) {
		initialize, more = initMySQL, []string{"--skip-log-bin", "--mysqlx=OFF"}
	}
	data, err := as.dataDir(dir, program, mysqlInit+mysqldInit+mysqlLog, func(dir string) error { return initialize(as, program, dir) })
	if err != nil {
		return nil, err
	}
	_ = os.Remove(filepath.Join(data, "auto.cnf")) // MySQL's server UUID, which a replica may not share
	options := filepath.Join(dir, mysqlOptionFile)
	if err = os.WriteFile(options, []byte("[mysqld]\ninnodb_flush_log_at_trx_commit=2\n"), 0o644); err != nil {
		return nil, err
	}
	s, pidFile := &MySQL{}, filepath.Join(dir, "pid")
	s.Process, err = startOnPort(func(port int) (Command, error) {
		at := mysql.NewConfig()
		at.Net, at.Addr, at.DBName = "tcp", loopback(port), "fencelock"
		s.client, s.admin = at, at.Clone()
		s.client.User, s.admin.User = "fencelock", "root"
		return Command{
			Path: program, Dir: dir, As: as, Ready: func(pid int) error { return s.ready(pidFile, pid) },
			Args: slices.Concat([]string{
				"--defaults-file=" + options, "--datadir=" + data, "--pid-file=" + pidFile, "--socket=" + filepath.Join(dir, "socket"),
				"--tmpdir=" + dir, // a server that starts deletes the temporary tables there, even those of other servers
				"--bind-address=127.0.0.1", "--port=" + strconv.Itoa(port), "--skip-name-resolve", "--max-connections=1000",
				mysqlLog, "--innodb-buffer-pool-size=32M", "--innodb-use-native-aio=0",
				"--key-buffer-size=64K", "--loose-aria-pagecache-buffer-size=1M", "--innodb-buffer-pool-load-at-startup=0",
			}, more, args),
		}, nil
	})
	return s, err
}

func initMariaDB(as *account, program, dir string) error {
	extra := filepath.Join(dir, "init.sql")
	if err := os.WriteFile(extra, []byte(mysqlInit), 0o644); err != nil {
		return err
	}
	install := "mariadb-install-db"
	if bin := filepath.Join(filepath.Dir(filepath.Dir(program)), "bin", install); exists(bin) {
		install = bin
	}
	return as.run(dir, "", install, "--no-defaults", "--datadir="+filepath.Join(dir, "data"), "--skip-test-db",
		"--auth-root-authentication-method=normal", "--skip-name-resolve", "--extra-file="+extra, mysqlLog, "--innodb-use-native-aio=0",
		"--tmpdir="+dir)
}

func initMySQL(as *account, program, dir string) error {
	extra := filepath.Join(dir, "init.sql")
	if err := os.WriteFile(extra, []byte(mysqlInit+mysqldInit), 0o644); err != nil {
		return err
	}
	return as.run(dir, "", program, "--no-defaults", "--initialize-insecure", "--datadir="+filepath.Join(dir, "data"),
		"--init-file="+extra, mysqlLog, "--innodb-use-native-aio=0", "--tmpdir="+dir)
}

// isMySQL reports whether a program is MySQL's server, not MariaDB's.
func isMySQL(program string) bool { return filepath.Base(program) == "mysqld" }

// ready compares process ids: another server may answer at the port.
func (s *MySQL) ready(pidFile string, pid int) error {
	b, _ := os.ReadFile(pidFile)
	if strings.TrimSpace(string(b)) != strconv.Itoa(pid) {
		return fmt.Errorf("%s contains %q, not the id of our process", pidFile, b)
	}
	_, err := s.Try("SELECT 1")
	return err
}

func mysqlProgram(tb testing.TB, advice string) string {
	tb.Helper()
	if path := os.Getenv(MySQLProgramEnv); path != "" {
		real, err := filepath.EvalSymlinks(path) // Debian's mysqld is a link to mariadbd
		if err != nil {
			tb.Fatalf("testserver: %s: %v", MySQLProgramEnv, err)
		}
		return real
	}
	return Binary(tb, advice, "mariadbd", "/usr/sbin/mariadbd")
}
