package certmagiclock_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/caddyserver/certmagic"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/fencelock/fencelock/certmagiclock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/redis"
)

func TestMain(m *testing.M) { testserver.Main(m) }

// authority issues certificates and counts the orders.
type authority struct {
	key    *ecdsa.PrivateKey
	cert   *x509.Certificate
	orders atomic.Int32
}

func newAuthority(t *testing.T) *authority {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	return &authority{key: key, cert: &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test"}}}
}

func (a *authority) IssuerKey() string { return "test" }

func (a *authority) Issue(_ context.Context, request *x509.CertificateRequest) (*certmagic.IssuedCertificate, error) {
	serial := int64(a.orders.Add(1)) + 1
	time.Sleep(200 * time.Millisecond) // as a real order takes its time
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(serial), DNSNames: request.DNSNames,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(90 * 24 * time.Hour),
	}, a.cert, request.PublicKey, a.key)
	if err != nil {
		return nil, err
	}
	return &certmagic.IssuedCertificate{Certificate: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}, nil
}

// unlocked is a storage whose locks do nothing, as those of several storages.
type unlocked struct{ certmagic.Storage }

func (unlocked) Lock(context.Context, string) error   { return nil }
func (unlocked) Unlock(context.Context, string) error { return nil }

// startServers starts five servers that want the same certificate. It returns the number of orders, and of servers
// that got the certificate.
func startServers(t *testing.T, storageOf func(certmagic.Storage) certmagic.Storage) (orders, ready int) {
	ca := newAuthority(t)
	shared := unlocked{&certmagic.FileStorage{Path: t.TempDir()}}
	var certificates atomic.Int32
	var all sync.WaitGroup
	for range 5 {
		storage := storageOf(shared)
		var config *certmagic.Config
		cache := certmagic.NewCache(certmagic.CacheOptions{
			GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return config, nil },
			Logger:           zap.NewNop(),
		})
		t.Cleanup(cache.Stop)
		config = certmagic.New(cache, certmagic.Config{
			Storage: storage, Issuers: []certmagic.Issuer{ca}, Logger: zap.NewNop(),
			OCSP: certmagic.OCSPConfig{DisableStapling: true},
		})
		all.Go(func() {
			err := config.ManageSync(t.Context(), []string{"example.com"})
			if err == nil && len(cache.AllMatchingCertificates("example.com")) == 1 {
				certificates.Add(1)
			}
		})
	}
	all.Wait()
	return int(ca.orders.Load()), int(certificates.Load())
}

func TestFiveServersOrderOneCertificate(t *testing.T) {
	orders, _ := startServers(t, func(s certmagic.Storage) certmagic.Storage { return s })
	require.Greater(t, orders, 1, "without locks")

	server := testserver.StartRedis(t)
	orders, ready := startServers(t, func(s certmagic.Storage) certmagic.Storage {
		client := goredis.NewClient(&goredis.Options{Addr: server.Addr()})
		locker, err := redis.New(client)
		require.NoError(t, err)
		t.Cleanup(func() {
			require.NoError(t, locker.Close(context.Background()))
			require.NoError(t, client.Close())
		})
		storage, err := certmagiclock.Storage(s, locker)
		require.NoError(t, err)
		return storage
	})
	require.Equal(t, 1, orders)
	require.Equal(t, 5, ready)
}

// certmagic unlocks by name, even if the process has lost its lock and got it again in the meantime.
func TestUnlockReleasesTheOldestLock(t *testing.T) { synctest.Test(t, unlockReleasesTheOldestLock) }

func unlockReleasesTheOldestLock(t *testing.T) {
	server := mem.NewServer()
	locker, err := mem.New(server)
	require.NoError(t, err)
	storage, err := certmagiclock.Storage(unlocked{}, locker)
	require.NoError(t, err)
	ctx := t.Context()

	require.NoError(t, storage.Lock(ctx, "a"))
	server.Expire("a")
	require.NoError(t, storage.Lock(ctx, "a"))
	require.NoError(t, storage.Unlock(ctx, "a"), "the lock was lost, so there is nothing to release")
	require.Equal(t, []string{"a"}, server.Held())
	ok, err := storage.(certmagic.TryLocker).TryLock(ctx, "a")
	require.NoError(t, err)
	require.False(t, ok)
	require.NoError(t, storage.Unlock(ctx, "a"))
	require.Empty(t, server.Held())
	ok, err = storage.(certmagic.TryLocker).TryLock(ctx, "a")
	require.NoError(t, err)
	require.True(t, ok)
	require.NoError(t, storage.Unlock(ctx, "a"))
	require.ErrorContains(t, storage.Unlock(ctx, "a"), `has not locked "a"`)

	server.Fail(errors.New("no permission"))
	require.ErrorContains(t, storage.Lock(ctx, "a"), "no permission")
	_, err = storage.(certmagic.TryLocker).TryLock(ctx, "a")
	require.ErrorContains(t, err, "no permission")
}

func TestBadInput(t *testing.T) {
	_, err := certmagiclock.Storage(unlocked{}, nil)
	require.ErrorContains(t, err, "the Locker is nil")
	locker, err := mem.New(mem.NewServer())
	require.NoError(t, err)
	_, err = certmagiclock.Storage(nil, locker)
	require.ErrorContains(t, err, "the Storage is nil")
}

// withPassword is a storage that has a secret in an exported field.
type withPassword struct {
	unlocked
	Password string
}

type redacting struct{ withPassword }

func (redacting) String() string { return "postgres://app:xxxxx@db" }

// certmagic logs its storage with zap.Any.
func TestLogsShowNoPasswordOfTheStorage(t *testing.T) {
	locker, err := mem.New(mem.NewServer())
	require.NoError(t, err)
	secret := withPassword{Password: "hunter2"}
	for want, inner := range map[string]certmagic.Storage{"app:xxxxx@db": redacting{secret}, "withPassword": secret} {
		storage, err := certmagiclock.Storage(inner, locker)
		require.NoError(t, err)
		line, err := zapcore.NewJSONEncoder(zapcore.EncoderConfig{}).EncodeEntry(zapcore.Entry{}, []zap.Field{zap.Any("storage", storage)})
		require.NoError(t, err)
		require.NotContains(t, line.String(), "hunter2")
		require.Contains(t, line.String(), want)
	}
}
