//go:build unix

package main

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// etcdsURL returns the URL of an etcd behind addr, with the files that newCertificates has written.
func etcdsURL(addr, dir string) string {
	return "etcds://" + addr + "?cacert=" + filepath.Join(dir, "ca.pem") +
		"&cert=" + filepath.Join(dir, "cert.pem") + "&key=" + filepath.Join(dir, "key.pem")
}

func TestAJobGoesOnWithACertificateThatWasRenewedOnDisk(t *testing.T) {
	t.Parallel()
	dir, renewedDir := t.TempDir(), t.TempDir()
	before := newCertificates(t, dir)
	after := before.Clone() // refuses the old certificate, as if it had expired
	after.ClientCAs = newCertificates(t, renewedDir).ClientCAs
	var admittedAgain atomic.Bool
	after.VerifyConnection = func(tls.ConnectionState) error { admittedAgain.Store(true); return nil }
	var current atomic.Pointer[tls.Config]
	current.Store(before)
	server := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return current.Load(), nil }}
	link := testserver.NewProxy(t, encrypt(t, server, testserver.SharedEtcd(t).Addr()))

	run := []string{"run", "--name", testserver.Prefix(t) + "x", "--ttl", "1h"}
	c := fence(t, on(etcdsURL(link.Addr(), dir)), append(run, script("trap 'exit 0' HUP; echo started; "+idle)...)...)
	require.Equal(t, "started", c.line())

	for _, file := range []string{"cert.pem", "key.pem"} {
		require.NoError(t, os.Rename(filepath.Join(renewedDir, file), filepath.Join(dir, file)))
	}
	current.Store(after)
	link.Cut() // as at a restart of etcd
	link.Heal()
	testlock.Eventually(t, admittedAgain.Load, "the command connects with the new certificate")

	c.signal(syscall.SIGHUP)
	code, _, stderr := c.wait()
	require.Zero(t, code, stderr)
	require.NotContains(t, stderr, "fencelock", "it neither loses the lock nor fails to release it")
}

func TestAServerThatAsksOptionallyForAnotherCAAdmitsTheCommand(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	server := newCertificates(t, dir)
	server.ClientAuth, server.ClientCAs = tls.VerifyClientCertIfGiven, x509.NewCertPool()
	server.ClientCAs.AddCert(&x509.Certificate{Raw: []byte("another CA"), RawSubject: []byte("another CA")})
	url := etcdsURL(encrypt(t, server, testserver.SharedEtcd(t).Addr()), dir)

	code, _, stderr := fence(t, on(url), "status", "--name", "x", "--timeout", "20s").wait()
	require.Zero(t, code, stderr)
}

func TestTheFirstCertificateServesWhileItsFilesDoNotMatch(t *testing.T) {
	t.Parallel()
	dir, renewedDir := t.TempDir(), t.TempDir()
	first := newCertificates(t, dir).Certificates[0]
	newCertificates(t, renewedDir)

	get := certificateOnDisk(filepath.Join(renewedDir, "cert.pem"), filepath.Join(dir, "key.pem"), first)
	got, err := get(&tls.CertificateRequestInfo{
		Version: tls.VersionTLS13, SignatureSchemes: []tls.SignatureScheme{tls.ECDSAWithP256AndSHA256},
	})
	require.NoError(t, err)
	require.Equal(t, first.Certificate, got.Certificate)
}

func TestAKeyFromANamedPipeIsReadOnlyOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	url := etcdsURL(encrypt(t, newCertificates(t, dir), testserver.SharedEtcd(t).Addr()), dir)
	pipe := filepath.Join(dir, "key.pem")
	key, err := os.ReadFile(pipe)
	require.NoError(t, err)
	require.NoError(t, os.Remove(pipe))
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))

	c := fence(t, on(url), "status", "--name", "x", "--timeout", "20s")
	require.NoError(t, os.WriteFile(pipe, key, 0o600)) // waits for the command to read it
	code, _, stderr := c.wait()
	require.Zero(t, code, stderr)
}

func TestCertificatesAndKeysMayHaveAByteOrderMark(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"ca.pem", "cert.pem", "key.pem"} {
		t.Run(file, func(t *testing.T) {
			dir := t.TempDir()
			issue := func(before string) tls.Certificate {
				issued := newCertificates(t, dir).Certificates[0]
				text, err := os.ReadFile(filepath.Join(dir, file))
				require.NoError(t, err)
				require.NoError(t, os.WriteFile(filepath.Join(dir, file), append([]byte(before), text...), 0o600))
				return issued
			}
			issue("\uFEFF")
			a, err := parse(etcdsURL(nobody(t), dir))
			require.NoError(t, err)
			config, err := a.tls()
			require.NoError(t, err)

			renewed := issue("the first part of a bundle\n\uFEFF")
			got, err := config.GetClientCertificate(&tls.CertificateRequestInfo{
				Version: tls.VersionTLS13, SignatureSchemes: []tls.SignatureScheme{tls.ECDSAWithP256AndSHA256},
			})
			require.NoError(t, err)
			require.Equal(t, renewed.Certificate, got.Certificate)
		})
	}
}
