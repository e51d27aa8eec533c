package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/kube"
)

func TestCloseFreesLocksAfterCloseIdleConnections(t *testing.T) {
	s := newSpace(t)
	c := s.client(nil)
	l, err := kube.New(c, s.URL(), s.name, fencelock.Prefix(""), fencelock.TTL(time.Hour))
	testlock.Acquire(t, testlock.Open(t, l, err), s.known("job"))
	c.CloseIdleConnections()
	require.NoError(t, l.Close(testlock.Long(t)))
	testlock.Try(t, s.open(nil), "job")
}
