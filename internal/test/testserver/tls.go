package testserver

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"
)

// StartPostgresWithTLS is like StartPostgres, but its URL requires TLS.
func StartPostgresWithTLS(tb testing.TB, settings ...string) *Postgres {
	tb.Helper()
	file := certificateFile(tb, "postgres")
	own := []string{"ssl=on", "ssl_cert_file=" + file, "ssl_key_file=" + file}
	s := StartPostgres(tb, append(own, settings...)...)
	s.client.RawQuery = "sslmode=require"
	return s
}

// RequireLogin makes a dedicated server ask its ordinary user for TLS and a password, and adds both
// to its URL. Such a login takes several replies, as in production. On a standby, call it after you
// have called it on the primary, and the standby has caught up.
func (s *Postgres) RequireLogin() {
	s.tb.Helper()
	s.mine()
	const password = "secret"
	const rules = "hostssl all fencelock all scram-sha-256\n" +
		"host all postgres all trust\nhost replication postgres all trust\n"
	if s.Strings("SELECT pg_is_in_recovery()")[0] == "f" {
		s.Exec("ALTER ROLE fencelock PASSWORD '" + password + "'")
	}
	if err := os.WriteFile(s.Strings("SHOW hba_file")[0], []byte(rules), 0o600); err != nil {
		s.tb.Fatalf("testserver: %v", err)
	}
	file := certificateFile(s.tb, "postgres")
	s.Exec("ALTER SYSTEM SET ssl_cert_file = '" + file + "'")
	s.Exec("ALTER SYSTEM SET ssl_key_file = '" + file + "'")
	s.Exec("ALTER SYSTEM SET ssl = on")
	s.Exec("SELECT pg_reload_conf()")
	if !poll(startTime, func() bool { return s.Strings("SHOW ssl")[0] == "on" }) {
		s.tb.Fatalf("testserver: the server has not turned TLS on:\n%s", s.Log())
	}
	s.client.User, s.client.RawQuery = url.UserPassword("fencelock", password), "sslmode=require"
}

// StartMySQLWithTLS is like StartMySQL, but its DSN requires TLS.
func StartMySQLWithTLS(tb testing.TB, args ...string) *MySQL {
	tb.Helper()
	file := certificateFile(tb, "mysql")
	s := StartMySQL(tb, append([]string{"--ssl-cert=" + file, "--ssl-key=" + file}, args...)...)
	s.client.TLSConfig = "skip-verify"
	return s
}

// ListenTLS opens a second port, with TLS and a self-signed certificate, until the server ends.
func (r *Redis) ListenTLS() (addr string) {
	r.tb.Helper()
	r.mine()
	r.requireTLS()
	port, err := nextPort()
	if err != nil {
		r.tb.Fatalf("testserver: %v", err)
	}
	file := certificateFile(r.tb, "redis")
	r.Do("CONFIG", "SET", "tls-cert-file", file, "tls-key-file", file, "tls-auth-clients", "no")
	r.Do("CONFIG", "SET", "tls-port", strconv.Itoa(port))
	return loopback(port)
}

func (r *Redis) requireTLS() {
	r.tb.Helper()
	if len(r.Do("CONFIG", "GET", "tls-port").([]any)) == 0 {
		Missing(r.tb, "redis-server was built without TLS")
	}
}

// certificateFile returns a file with a certificate and its key. If the test runs as root, the file
// belongs to user, because PostgreSQL refuses a key that others can read.
func certificateFile(tb testing.TB, user string) string {
	tb.Helper()
	text, err := selfSigned()
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	as, err := unprivileged(user)
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	dir := tempDir(tb)
	file := filepath.Join(dir, "server.pem")
	if err = errors.Join(os.WriteFile(file, text, 0o600), as.own(file), as.own(dir)); err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	return file
}

// selfSigned returns a new certificate and its key as PEM.
func selfSigned() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: "testserver"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:   time.Now().Add(-time.Hour),
		NotAfter:    time.Now().Add(24 * time.Hour),
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})...), nil
}
