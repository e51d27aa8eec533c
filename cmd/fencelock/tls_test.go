//go:build unix

package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// newCertificates writes ca.pem, cert.pem and key.pem. The returned configuration is for a server that has the same
// certificate, and wants one from its clients.
func newCertificates(t *testing.T, dir string) *tls.Config {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, BasicConstraintsValid: true, IsCA: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	require.NoError(t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
	for name, text := range map[string][]byte{"ca.pem": certPEM, "cert.pem": certPEM, "key.pem": keyPEM} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	require.NoError(t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(certPEM)
	return &tls.Config{Certificates: []tls.Certificate{pair}, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, NextProtos: []string{"h2"}}
}

// encrypt returns the address of a proxy that speaks TLS with its clients, and passes on to a server what they send.
func encrypt(t *testing.T, config *tls.Config, target string) string {
	l, err := tls.Listen("tcp", "127.0.0.1:0", config)
	require.NoError(t, err)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer client.Close()
				if client.(*tls.Conn).Handshake() != nil {
					return
				}
				server, err := net.Dial("tcp", target)
				if err != nil {
					return
				}
				defer server.Close()
				wg.Go(func() {
					defer client.Close()
					_, _ = io.Copy(client, server)
				})
				_, _ = io.Copy(server, client)
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		wg.Wait()
	})
	return l.Addr().String()
}

func TestMySQLGetsTLSAsThePageSays(t *testing.T) {
	if testing.Short() || runtime.GOOS == "darwin" {
		t.Skip("long, and macOS has its own store of certificates")
	}
	t.Parallel()
	dir := t.TempDir()
	newCertificates(t, dir)
	for _, path := range []string{filepath.Dir(dir), dir, filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")} {
		require.NoError(t, os.Chmod(path, 0o755)) // the server may run as another user
	}
	db := testserver.StartMySQL(t, "--ssl-cert="+filepath.Join(dir, "cert.pem"), "--ssl-key="+filepath.Join(dir, "key.pem")).NewDatabase(t)
	db.Exec("ALTER USER fencelock@'%' REQUIRE SSL")
	url, trust := mysqlURL(t, "mysql", db), "SSL_CERT_FILE="+filepath.Join(dir, "ca.pem")
	code, _, stderr := fence(t, on(url), "migrate").wait()
	require.Equal(t, exitUnreachable, code, stderr)
	_, _, stderr = fence(t, on(url+"?tls=true"), "migrate").wait()
	require.Contains(t, stderr, "unknown authority")
	code, _, stderr = fence(t, append(on(url+"?tls=true"), trust), "migrate").wait()
	require.Zero(t, code, stderr)
}

func TestRedisGetsTLSAsThePageSays(t *testing.T) {
	if runtime.GOOS == "darwin" {
		t.Skip("macOS has its own store of certificates")
	}
	t.Parallel()
	dir := t.TempDir()
	config := newCertificates(t, dir)
	config.ClientAuth = tls.NoClientCert
	env := append(on("rediss://"+encrypt(t, config, testserver.SharedRedis(t).Addr())), "SSL_CERT_FILE="+filepath.Join(dir, "ca.pem"))
	code, _, stderr := fence(t, env, "status", "--name", "x").wait()
	require.Zero(t, code, stderr)
}

func TestRedisSkipsVerificationOnlyIfTheURLSaysSo(t *testing.T) {
	t.Parallel()
	config := newCertificates(t, t.TempDir())
	config.ClientAuth = tls.NoClientCert
	host := encrypt(t, config, testserver.SharedRedis(t).Addr())
	status := func(url string) (code int, stderr string) {
		code, _, stderr = fence(t, on(url), "status", "--name", "x").wait()
		return code, stderr
	}
	for url, want := range map[string]int{
		"rediss://" + host + "?skip_verify=true":  0,
		"rediss://" + host + "?skip_verify=false": exitUnreachable,
		"rediss://" + host:                        exitUnreachable,
		"rediss://" + host + "?skip_verify=no":    exitUsage,
		"redis://" + host + "?skip_verify=true":   exitUsage,
	} {
		code, stderr := status(url)
		require.Equal(t, want, code, "%s: %s", url, stderr)
	}

	// The server is neither a cluster nor a Sentinel, so we look only at whether a request reaches it.
	for scheme, path := range map[string]string{"rediss+cluster://": "", "rediss+sentinel://": "/main"} {
		server := testserver.StartRedis(t)
		url := scheme + encrypt(t, config, server.Addr()) + path
		status(url)
		require.Zero(t, server.Calls("hello"), url)
		status(url + "?skip_verify=true")
		require.NotZero(t, server.Calls("hello"), url)
	}
}

func TestAPoolerMayIgnoreATLSParameter(t *testing.T) {
	t.Parallel()
	db := testserver.SharedPostgres(t).NewDatabase(t)
	pooler := testserver.PgBouncer(t, db, "ignore_startup_parameters = sslcompression")
	code, _, stderr := fence(t, on(pooler.URL()+"&sslcompression=0"), "migrate").wait()
	require.Zero(t, code, stderr)
	require.Contains(t, stderr, `"sslcompression" is not known; for TLS, write sslmode=verify-full`)
}
