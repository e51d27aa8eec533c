package s3_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/s3"
)

func TestCloseFreesLocksAfterCloseIdleConnections(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		transport := newTransport(t)
		c := newClient(b.addr, transport)
		l, err := s3.New(c, b.name, dir, fencelock.Prefix(""), fencelock.TTL(time.Hour))
		testlock.Acquire(t, testlock.Open(t, l, err), b.known("n"))
		transport.CloseIdleConnections()
		require.NoError(t, l.Close(testlock.Long(t)))
		testlock.Try(t, b.open(nil), "n")
	})
}
