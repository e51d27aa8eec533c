package zk

import (
	"context"
	"testing"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"
)

func TestAWaiterForgetsAHolderThatHasGone(t *testing.T) {
	timeout := context.DeadlineExceeded
	var a attempt
	for i, read := range []struct {
		name, data string
		err        error
		want       string
	}{
		{"1", "first", nil, "first"},
		{"1", "", timeout, "first"},
		{"2", "", timeout, ""}, // a listing has shown another holder
		{"2", "second", nil, "second"},
		{"2", "", gozk.ErrNoNode, ""},
		{"2", "", timeout, ""},
	} {
		got := a.rememberHolder(read.name, node{data: read.data}, read.err)
		require.Equal(t, read.want, got, "read %d", i)
	}
}
