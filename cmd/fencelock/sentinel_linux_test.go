package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func redisClient(t *testing.T, addr string) *goredis.Client {
	client := goredis.NewClient(&goredis.Options{Addr: addr, ReadTimeout: patience})
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// silence makes a Redis or sentinel of the test look like a host that drops all packets. It stops
// the process and fills its backlog; see deadHost.
func silence(t *testing.T, addr string) {
	t.Helper()
	pid, err := strconv.Atoi(redisClient(t, addr).InfoMap(t.Context(), "server").Item("Server", "process_id"))
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	t.Cleanup(func() { assert.NoError(t, syscall.Kill(pid, syscall.SIGCONT)) })
	for {
		filler, err := net.DialTimeout("tcp", addr, 2*time.Second)
		if os.IsTimeout(err) {
			return
		}
		require.NoError(t, err)
		require.NoError(t, filler.Close()) // it stays in the backlog
	}
}

func TestAJobOutlivesTheHostOfItsPrimaryAndSentinel(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for most of the default TTL")
	}
	t.Parallel()
	ctx, pair := t.Context(), testserver.RedisPair(t)
	sentinels := make([]string, 3)
	for i := range sentinels {
		sentinels[i] = testserver.RedisSentinel(t, pair.Primary)
	}
	env := on("redis+sentinel://" + strings.Join(sentinels, ",") + "/main")
	job := fence(t, env, append([]string{"run", "--name", "n"}, script("trap 'exit 0' TERM; echo ready; "+idle)...)...)
	job.line()
	testlock.Eventually(t, func() bool {
		return strings.Contains(fmt.Sprint(pair.Replica.Do("GET", "fencelock/n")), fmt.Sprintf("[%d]", job.cmd.Process.Pid))
	}, "the replica has the early renewal that stores the holder")
	used := slices.IndexFunc(sentinels, func(addr string) bool {
		return strings.Contains(redisClient(t, addr).ClientList(ctx).Val(), "cmd=subscribe")
	})
	require.NotEqual(t, -1, used, "the job uses a sentinel")
	sentinels[0], sentinels[used] = sentinels[used], sentinels[0] // the client takes the fastest

	silence(t, sentinels[0])
	silence(t, pair.Primary.Addr())
	before := pair.Replica.Do("PEXPIRETIME", "fencelock/n")
	survivor := redisClient(t, sentinels[1]) // an election could end in a split vote
	testlock.Eventually(t, func() bool { return survivor.Do(ctx, "SENTINEL", "FAILOVER", "main").Err() == nil }, "the failover begins")

	require.Eventually(t, func() bool {
		expiry, err := pair.Replica.Try("PEXPIRETIME", "fencelock/n") // the promotion kills all clients of the replica
		return err == nil && expiry != before
	}, 2*patience, 50*time.Millisecond, "renewed or expired")
	job.signal(syscall.SIGTERM)
	assertAllSucceed(t, []*command{job})
}

// serverTLS returns the configuration of a server, and the variable that makes the command trust it.
func serverTLS(t *testing.T) (config *tls.Config, trust string) {
	dir := t.TempDir()
	config = newCertificates(t, dir)
	config.ClientAuth = tls.NoClientCert
	return config, "SSL_CERT_FILE=" + filepath.Join(dir, "ca.pem")
}

// slowHandshake returns a configuration whose handshakes take 3 s, as long as a dial that ends with
// "no route to host". Then they fail, unless err is nil.
func slowHandshake(config *tls.Config, err error) *tls.Config {
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		time.Sleep(3 * time.Second)
		return config, err
	}}
}

// sentinelOfEncrypted starts a sentinel whose master "encrypted" speaks TLS with this configuration.
func sentinelOfEncrypted(t *testing.T, config *tls.Config) (addr string) {
	primary := testserver.StartRedis(t)
	host, port, err := net.SplitHostPort(encrypt(t, config, primary.Addr()))
	require.NoError(t, err)
	addr = testserver.RedisSentinel(t, primary)
	require.NoError(t, redisClient(t, addr).Do(t.Context(), "SENTINEL", "MONITOR", "encrypted", host, port, 2).Err())
	return addr
}

func TestASentinelWhoseDialFailsSlowlyStopsNoCommand(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a slow dial")
	}
	t.Parallel()
	config, trust := serverTLS(t)
	sentinel := sentinelOfEncrypted(t, config)
	url := fmt.Sprintf("rediss+sentinel://%s,%s,%s/encrypted",
		encrypt(t, slowHandshake(config, errors.New("down")), sentinel), encrypt(t, config, sentinel), encrypt(t, config, sentinel))
	env := append(on(url), trust)
	assertAllSucceed(t, []*command{
		fence(t, env, "run", "--try", "--name", "a", "--", "true"),
		fence(t, env, "status", "--name", "b"),
	})
}

func TestASlowDialBehindSentinelReportsItsCause(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a slow dial")
	}
	t.Parallel()
	config, trust := serverTLS(t)
	untrusted, _ := serverTLS(t)
	sentinel := encrypt(t, config, sentinelOfEncrypted(t, slowHandshake(untrusted, nil)))
	env := append(on("rediss+sentinel://"+sentinel+"/encrypted"), trust)
	for _, args := range []string{"status --name n", "run --try --name n -- true"} {
		code, _, stderr := fence(t, env, strings.Fields(args)...).wait()
		assert.Equal(t, exitUnreachable, code, stderr)
		assert.Contains(t, stderr, "unknown authority", args)
		assert.NotContains(t, stderr, "does not use TLS", "that is the advice for a timeout")
	}
}

func TestUnreachableSentinelsReportTheirCauses(t *testing.T) {
	t.Parallel()
	untrusted, _ := serverTLS(t)
	sentinel := testserver.RedisSentinel(t, testserver.StartRedis(t))
	first, second := encrypt(t, untrusted, sentinel), encrypt(t, untrusted, sentinel)
	env := on("rediss+sentinel://" + first + "," + second + "/main")
	for _, args := range []string{"status --name n", "run --try --name n -- true"} {
		code, _, stderr := fence(t, env, strings.Fields(args)...).wait()
		assert.Equal(t, exitUnreachable, code, stderr)
		assert.Contains(t, stderr, first+": tls: failed to verify certificate", args)
		assert.Contains(t, stderr, second+": tls: failed to verify certificate", args)
	}
}
