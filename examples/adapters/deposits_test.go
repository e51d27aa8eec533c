package adapters

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

const (
	accounts = 50
	clients  = 16
	deposits = 5000
)

// bank is the store that the replicas share. It has no fence, so that only the lock protects it.
type bank [accounts]atomic.Int64

// deposit loses an update if two calls for an account overlap.
func (b *bank) deposit(account int) {
	balance := b[account].Load()
	runtime.Gosched()
	b[account].Store(balance + 1)
}

// serve starts a replica and returns its URL. By default, Fiber's strings point into a buffer that
// the next request overwrites.
func (b *bank) serve(t *testing.T, locker fencelock.Locker) string {
	app := fiber.New()
	app.Post("/accounts/:id", func(c fiber.Ctx) error {
		account, err := strconv.Atoi(c.Params("id"))
		if err != nil {
			return err
		}
		return fencelock.WithLock(c.Context(), locker, c.Params("id"),
			func(context.Context, fencelock.Token) error {
				b.deposit(account)
				return nil
			}, fencelock.Wait(10*time.Second))
	})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	stopped := make(chan error, 1)
	go func() { stopped <- app.Listener(listener, fiber.ListenConfig{DisableStartupMessage: true}) }()
	t.Cleanup(func() {
		require.NoError(t, app.Shutdown())
		require.NoError(t, <-stopped)
	})
	return "http://" + listener.Addr().String()
}

func TestFiberReplicasLoseNoDeposit(t *testing.T) {
	var b bank
	server := mem.NewServer()
	var replicas [2]string
	for i := range replicas {
		locker := open(t, server)
		locker.Link().Jitter(time.Millisecond) // so that requests wait for each other
		replicas[i] = b.serve(t, locker)
	}
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}}
	defer client.CloseIdleConnections()

	var sent, confirmed atomic.Int64
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			for !t.Failed() && sent.Add(1) <= deposits {
				url := fmt.Sprintf("%s/accounts/%d", replicas[rand.N(len(replicas))], rand.N(accounts))
				if assert.NoError(t, post(client, url)) {
					confirmed.Add(1)
				}
			}
		})
	}
	all.Wait()

	var balance int64
	for i := range b {
		balance += b[i].Load()
	}
	require.EqualValues(t, deposits, confirmed.Load(), "confirmed deposits")
	require.EqualValues(t, deposits, balance, "the sum of the balances")
	require.Empty(t, server.Held())
}

func post(client *http.Client, url string) error {
	response, err := client.Post(url, "", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", url, response.Status, body)
	}
	return err
}
