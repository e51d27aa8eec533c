package zksession

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The first two addresses that the session tries accept the connection, but do not answer. Later,
// the third one stops answering, too.
func TestAllAddressesOfANameAreTried(t *testing.T) {
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	var proxies []*testserver.Proxy
	for range 4 {
		proxies = append(proxies, testserver.NewProxy(t, z.Addr()))
	}
	proxies[0].Drop(testserver.Both)
	proxies[1].Drop(testserver.Both)
	var mu sync.Mutex
	routes := make(map[string]*testserver.Proxy) // in the order in which the addresses are tried
	s := testlock.Open(t, Open(Config{
		Servers: []string{"ensemble:2181"}, Timeout: 10 * time.Second,
		Lookup: func(context.Context, string) ([]string, error) {
			return []string{"2001:db8::1", "192.0.2.1", "192.0.2.2", "192.0.2.3"}, nil
		},
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			mu.Lock()
			defer mu.Unlock()
			if routes[addr] == nil {
				routes[addr] = proxies[len(routes)]
			}
			if routes[addr] == proxies[3] { // another round through all addresses would outlast the session
				return testserver.DialZooKeeperPatiently(routes[addr].Addr())
			}
			return new(net.Dialer).DialContext(ctx, network, routes[addr].Addr())
		},
	}), nil)
	node := "/" + t.Name()
	require.NoError(t, create(testlock.Long(t), s, node))
	proxies[2].Drop(testserver.Both)
	_, missing, err := s.Heartbeat(testlock.Long(t), node)
	require.NoError(t, err)
	require.Equal(t, -1, missing)
	mu.Lock()
	defer mu.Unlock()
	require.Same(t, proxies[3], routes["[2001:db8::1]:2181"], "IPv6 comes last")
}
