package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/zk"
)

// zkStore adds 1 to the number in a node, with a Get and a Set. A Set cannot create a node, so
// there is one for each row, as in SQL.
type zkStore struct {
	conn  *gozk.Conn
	fence *zk.Fence
}

func counterPath(row int) string { return fmt.Sprint("/counter-", row) }

func openZKStore(addrs []string) (store, error) {
	c, err := dialZK(addrs)
	if err != nil {
		return nil, err
	}
	for row := range maxJobs {
		_, err = c.Create(counterPath(row), []byte("0"), 0, gozk.WorldACL(gozk.PermAll))
		if err != nil && !errors.Is(err, gozk.ErrNodeExists) {
			return nil, err
		}
	}
	fence, err := zk.NewFence(c)
	return zkStore{c, fence}, err
}

func (s zkStore) Update(_ context.Context, it item) error {
	next, err := s.incremented(it)
	if err != nil {
		return err
	}
	_, err = s.conn.Set(counterPath(it.row), next, -1)
	return err
}

func (s zkStore) UpdateFenced(ctx context.Context, it item, token fencelock.Token) error {
	if err := s.fence.Admit(ctx, it.name, token); err != nil {
		return err
	}
	next, err := s.incremented(it)
	if err != nil {
		return err
	}
	return s.fence.Set(ctx, it.name, token, counterPath(it.row), next)
}

func (s zkStore) incremented(it item) ([]byte, error) {
	data, _, err := s.conn.Get(counterPath(it.row))
	if err != nil {
		return nil, err
	}
	n, err := strconv.Atoi(string(data))
	return []byte(strconv.Itoa(n + 1)), err
}

func (s zkStore) Close() error { s.conn.Close(); return nil }
