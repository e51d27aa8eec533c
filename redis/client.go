package redis

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// What NewClient fills in. internal/test/torture/failover tests these values while a host vanishes.
const (
	dialAttempts   = 1                // by default, a vanished host is dialled five times
	maxIdleTime    = 12 * time.Second // 2/5 of the default TTL; idle connections can die silently
	reloadInterval = 5 * time.Second  // restarted nodes of a cluster can have new addresses
)

// NewClient returns a go-redis client that soon finds the new primary after a failover. With its
// defaults, go-redis can keep dialling a vanished host for minutes.
//
//	client := redis.NewClient(&goredis.Options{Addr: "localhost:6379"})
//
// The type of o selects one server, a cluster or Sentinel. UniversalOptions select as they do in
// [goredis.NewUniversalClient]. NewClient sends nothing, and does not change o. The client is
// yours; close it after its Locker.
//
// These settings are filled in if they are zero:
//
//   - DialerRetries is 1.
//   - ConnMaxIdleTime is 12 s, because a renewal has no time to try many connections that have died
//     silently. That assumes a TTL of 30 s or more. For a shorter one, set two fifths of the TTL.
//     With a longer one, a Locker renews every 10 s, so that it needs no new connection. With
//     more than 10,000 locks it renews less often, so a changed password can make it lose them.
//   - ClusterStateReloadInterval is 5 s.
//   - For one server with a host name, the EndpointType of MaintNotificationsConfig is "none",
//     because go-redis would wait for DNS to choose one. After a notice of maintenance, the client
//     dials that name again.
//
// Behind Sentinel, each dial may take four fifths of DialTimeout, so that the rest is left for
// turning to another sentinel. That includes your own Dialer, which must heed its ctx. As always in
// go-redis, such a Dialer replaces TLSConfig, and has to start TLS itself.
func NewClient[
	O goredis.Options | goredis.ClusterOptions | goredis.FailoverOptions | goredis.UniversalOptions,
](o *O) goredis.UniversalClient {
	switch o := any(*o).(type) {
	case goredis.Options:
		return newSingleClient(&o)
	case goredis.ClusterOptions:
		return newClusterClient(&o)
	case goredis.FailoverOptions:
		return newSentinelClient(&o, false)
	case goredis.UniversalOptions:
		return newUniversalClient(&o)
	}
	panic("unreachable")
}

// newUniversalClient does not call goredis.NewUniversalClient, whose options lack the interval for
// reloading a cluster's state.
func newUniversalClient(o *goredis.UniversalOptions) goredis.UniversalClient {
	switch {
	case o.MasterName != "":
		return newSentinelClient(o.Failover(), o.IsClusterMode)
	case len(o.Addrs) > 1 || o.IsClusterMode:
		return newClusterClient(o.Cluster())
	}
	return newSingleClient(o.Simple())
}

func newSingleClient(o *goredis.Options) goredis.UniversalClient {
	o.DialerRetries = cmp.Or(o.DialerRetries, dialAttempts)
	o.ConnMaxIdleTime = cmp.Or(o.ConnMaxIdleTime, maxIdleTime)
	if _, err := netip.ParseAddrPort(o.Addr); err != nil { // an IP address cannot follow its server
		o.MaintNotificationsConfig = withoutLookup(o.MaintNotificationsConfig)
	}
	return goredis.NewClient(o)
}

// withoutLookup returns a copy of config with which go-redis's constructor resolves no host name.
func withoutLookup(config *maintnotifications.Config) *maintnotifications.Config {
	var c maintnotifications.Config
	if config != nil {
		c = *config
	}
	c.EndpointType = cmp.Or(c.EndpointType, maintnotifications.EndpointTypeNone)
	return &c
}

func newClusterClient(o *goredis.ClusterOptions) goredis.UniversalClient {
	o.DialerRetries = cmp.Or(o.DialerRetries, dialAttempts)
	o.ConnMaxIdleTime = cmp.Or(o.ConnMaxIdleTime, maxIdleTime)
	o.ClusterStateReloadInterval = cmp.Or(o.ClusterStateReloadInterval, reloadInterval)
	o.Addrs = slices.Clone(o.Addrs) // the client appends the nodes that it discovers
	return goredis.NewClusterClient(o)
}

func newSentinelClient(o *goredis.FailoverOptions, asCluster bool) goredis.UniversalClient {
	o.DialerRetries = cmp.Or(o.DialerRetries, dialAttempts)
	o.ConnMaxIdleTime = cmp.Or(o.ConnMaxIdleTime, maxIdleTime)
	if o.DialTimeout >= 0 { // otherwise the search for the primary has no limit that we must meet
		o.DialTimeout = cmp.Or(o.DialTimeout, defaultDialTimeout)
		o.Dialer = newSentinelDialer(o).dial
	}
	if asCluster || o.RouteByLatency || o.RouteRandomly {
		return goredis.NewFailoverClusterClient(o)
	}
	return goredis.NewFailoverClient(o)
}
