package redisnode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/backoff"
)

// No test dials these addresses. go-redis could look up a host name, or rewrite a loopback address.
const (
	oldMaster  = "192.0.2.1:6379"
	newMaster  = "192.0.2.2:6379"
	formerHost = "192.0.2.3"
)

func refuseDial(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }

func knownMaster(t *testing.T, client *redis.ClusterClient) string {
	t.Helper()
	master, err := client.MasterForKey(t.Context(), "k")
	require.NoError(t, err)
	return master.Options().Addr
}

// allSlotsOn returns the slot map of one master and its replicas.
func allSlotsOn(addrs ...string) []redis.ClusterSlot {
	all := redis.ClusterSlot{End: 16383}
	for _, addr := range addrs {
		all.Nodes = append(all.Nodes, redis.ClusterNode{Addr: addr})
	}
	return []redis.ClusterSlot{all}
}

// A reload asks a random node, which can be the unreachable master, or just far away.
func TestOneFailedCallFindsTheNewMasterIfReloadsHangOrAreSlow(t *testing.T) {
	t.Parallel()
	for name, takes := range map[string]struct{ first, later time.Duration }{
		"one hangs":    {first: time.Hour},
		"all are slow": {first: 1500 * time.Millisecond, later: 1500 * time.Millisecond},
	} {
		var loads atomic.Int64
		load := func(ctx context.Context) ([]redis.ClusterSlot, error) {
			switch loads.Add(1) {
			case 1:
				return allSlotsOn(oldMaster), nil
			case 2:
				return allSlotsOn(newMaster), backoff.Sleep(ctx, takes.first)
			default:
				return allSlotsOn(newMaster), backoff.Sleep(ctx, takes.later)
			}
		}
		synctest.Test(t, func(t *testing.T) {
			client := redis.NewClusterClient(&redis.ClusterOptions{Dialer: refuseDial, ClusterSlots: load})
			defer client.Close()
			require.Equal(t, oldMaster, knownMaster(t, client))
			open(t, client).watchMaster(func() bool { return false })
			time.Sleep(3 * time.Second)
			assert.Equal(t, newMaster, knownMaster(t, client), name)
			time.Sleep(longestReload) // synctest fails if a reload is left after that
		})
	}
}

// fakeNode is a hook that answers CLUSTER SLOTS in place of a server, and refuses other commands.
type fakeNode func(ctx context.Context) ([]redis.ClusterSlot, error)

func (fakeNode) DialHook(redis.DialHook) redis.DialHook { return refuseDial }

func (fakeNode) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (f fakeNode) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		reply, ok := cmd.(*redis.ClusterSlotsCmd)
		if !ok {
			return errors.New("ERR unknown command")
		}
		slots, err := f(ctx)
		reply.SetVal(slots)
		return err
	}
}

// A client remembers every address that it has seen. In Kubernetes, each restart of a server leaves
// one behind, whose dials hang.
func TestAReloadThatHangsDoesNotSendTheClientToFormerAddresses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var failedOver atomic.Bool
		var askedPresent, askedFormer atomic.Int64
		answer := func(ctx context.Context, addr string) ([]redis.ClusterSlot, error) {
			switch {
			case !failedOver.Load():
				return allSlotsOn(oldMaster, newMaster), nil
			case strings.HasPrefix(addr, formerHost):
				askedFormer.Add(1)
			case askedPresent.Add(1) > 1: // the first one hangs, whichever the client has drawn
				return allSlotsOn(newMaster), ctx.Err()
			}
			return nil, errors.Join(net.ErrClosed, backoff.Sleep(ctx, 25*time.Second))
		}
		var former []string
		for i := range 200 {
			former = append(former, fmt.Sprintf("%s:%d", formerHost, i+1))
		}
		client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: former, Dialer: refuseDial})
		defer client.Close()
		client.OnNewNode(func(node *redis.Client) {
			node.AddHook(fakeNode(func(ctx context.Context) ([]redis.ClusterSlot, error) {
				return answer(ctx, node.Options().Addr)
			}))
		})
		require.Equal(t, oldMaster, knownMaster(t, client))
		time.Sleep(2 * time.Minute) // the client sets unused addresses aside after one

		failedOver.Store(true)
		open(t, client).reloadSlots()
		time.Sleep(2 * time.Second)
		assert.Equal(t, newMaster, knownMaster(t, client))
		time.Sleep(24 * time.Hour) // until all reloads have ended
		assert.Zero(t, askedFormer.Load())
	})
}
