package testserver

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// SentinelGroup is a primary, two replicas, and three sentinels that watch them as "main". The
// servers have the settings of docs/redis.md.
type SentinelGroup struct {
	Servers   []*Redis // the first one begins as the primary
	Sentinels []*Redis
	Addrs     []string    // of the sentinels, for clients
	TLS       *tls.Config // trusts the group's certificate; nil without TLS

	tb          testing.TB
	certificate string // a file that also has the key
}

// After a split vote, the sentinels wait for twice the failover-timeout, by default six minutes.
const sentinelSettings = `sentinel monitor main 127.0.0.1 %d 2
sentinel down-after-milliseconds main 5000
sentinel failover-timeout main 10000
`

// RedisBehindSentinels starts a group, and waits until its primary accepts writes.
func RedisBehindSentinels(tb testing.TB) *SentinelGroup {
	tb.Helper()
	g := &SentinelGroup{tb: tb}
	g.start()
	return g
}

// RedisBehindSentinelsWithTLS is like RedisBehindSentinels, but all members announce a second port,
// which requires TLS.
func RedisBehindSentinelsWithTLS(tb testing.TB) *SentinelGroup {
	tb.Helper()
	probe := StartRedis(tb)
	probe.requireTLS()
	probe.Kill()
	g := &SentinelGroup{tb: tb, certificate: filepath.Join(tempDir(tb), "server.pem")}
	text, err := selfSigned()
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	if err = os.WriteFile(g.certificate, text, 0o600); err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	g.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
	g.TLS.RootCAs.AppendCertsFromPEM(text)
	g.start()
	return g
}

// AwaitDiscovery waits until each sentinel knows all members, so that the group can fail over.
func (g *SentinelGroup) AwaitDiscovery() {
	g.tb.Helper()
	for _, s := range g.Sentinels {
		g.await(s, "sentinel", "master0", "slaves=2,sentinels=3")
	}
}

func (g *SentinelGroup) start() {
	settings := append(DurableRedisSettings(g.tb), "--min-replicas-to-write", "1")
	server := func(args []string) *Redis { return StartRedis(g.tb, slices.Concat(settings, args)...) }
	primary, addr := g.startMember(server)
	g.Servers = append(g.Servers, primary)
	settings = append(settings, "--replicaof", "127.0.0.1", strconv.Itoa(port(addr)))
	for range 2 {
		replica, _ := g.startMember(server)
		g.Servers = append(g.Servers, replica)
	}
	g.await(primary, "replication", "min_slaves_good_slaves", "2")
	for range 3 {
		sentinel, announced := g.startMember(func(args []string) *Redis {
			return startSentinel(g.tb, fmt.Sprintf(sentinelSettings, port(addr)), args...)
		})
		g.Sentinels, g.Addrs = append(g.Sentinels, sentinel), append(g.Addrs, announced)
	}
}

// startMember gives start the arguments for TLS, if the group has it.
func (g *SentinelGroup) startMember(start func(args []string) *Redis) (r *Redis, announced string) {
	if g.TLS == nil {
		r = start(nil)
		return r, r.Addr()
	}
	encrypted, err := nextPort()
	if err != nil {
		g.tb.Fatalf("testserver: %v", err)
	}
	return start([]string{
		"--tls-port", strconv.Itoa(encrypted), "--tls-replication", "yes",
		"--tls-cert-file", g.certificate, "--tls-key-file", g.certificate,
		"--tls-ca-cert-file", g.certificate, "--tls-auth-clients", "no",
	}), loopback(encrypted)
}

func (g *SentinelGroup) await(r *Redis, section, field, suffix string) {
	if !poll(startTime, func() bool { return strings.HasSuffix(r.Info(section)[field], suffix) }) {
		g.tb.Fatalf("testserver: %s does not end in %s: %v", field, suffix, r.Info(section))
	}
}
