package testsql

import (
	"bufio"
	"bytes"
	"sync"
	"testing"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// cutter is a proxy that counts the round trips of any protocol, and cuts the connection in one of
// them. It does not count the pings of pgx.
type cutter struct {
	*testserver.Proxy

	mu    sync.Mutex
	trips int
	cutAt int                  // the number of the round trip, from 1, or 0 for none
	loses testserver.Direction // the request or the reply
}

func newCutter(t *testing.T, target string) *cutter {
	c := &cutter{}
	c.Proxy = testserver.NewFilteringProxy(t, target, readAvailable, c.newFilter)
	return c
}

// reset plans the next cut, and returns the number of round trips since its last call.
func (c *cutter) reset(cutAt int, loses testserver.Direction) (trips int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	trips, c.trips, c.cutAt, c.loses = c.trips, 0, cutAt, loses
	return trips
}

func (c *cutter) newFilter(link testserver.ProxyLink) testserver.Filter {
	last, doomed := testserver.ToClient, false
	return func(dir testserver.Direction, data []byte) []byte {
		c.mu.Lock()
		defer c.mu.Unlock()
		if dir == testserver.ToServer && last == testserver.ToClient && !bytes.Contains(data, []byte("-- ping")) {
			c.trips++
			doomed = c.trips == c.cutAt
		}
		last = dir
		if doomed && dir == c.loses {
			link.Cut()
			return nil
		}
		return data
	}
}

func readAvailable(from *bufio.Reader) ([]byte, error) {
	data := make([]byte, 1<<14)
	n, err := from.Read(data)
	return data[:n], err
}
