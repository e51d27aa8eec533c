package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

var errWrongSum = errors.New("the counters do not add up to the finished jobs")

// checkedRace is race for mixed. It fails unless each finished job has added 1 to a counter. In
// SQL, that is one atomic UPDATE, so the sum shows a missing commit but not a second holder.
func (m *machine) checkedRace(ctx context.Context, s server, orders []order) (reports []report, requests int, err error) {
	var added, jobs int
	sumErr := m.Try(func() {
		before := s.sum(orders[0].Name)
		reports, requests, err = race(ctx, s, orders)
		added = s.sum(orders[0].Name) - before
	})
	for _, r := range reports {
		jobs += r.WarmUps + r.Locks + r.Late
	}
	if err = errors.Join(err, sumErr); err == nil && added != jobs {
		err = fmt.Errorf("%w: %d jobs have added %d", errWrongSum, jobs, added)
	}
	return reports, requests, err
}

// The sums below count an unreadable number as 0, which fails the check.

func sumOfRows(query func(string, ...any) []string) func(string) int {
	return func(string) int {
		sum, _ := strconv.Atoi(query("SELECT sum(n) FROM counter")[0])
		return sum
	}
}

func sumOnRedis(node *testserver.Redis) func(string) int {
	return func(prefix string) int { return sumOfKeys(node, counterKey(prefix+"*")) }
}

func sumOfKeys(node *testserver.Redis, pattern string) int {
	const script = `local n = 0
		for _, key in ipairs(redis.call('KEYS', ARGV[1])) do n = n + redis.call('GET', key) end
		return n`
	sum, _ := node.Do("EVAL", script, "0", pattern).(int64)
	return int(sum)
}

func sumOnEtcd(m *machine, addrs []string) func(string) int {
	return func(prefix string) (sum int) {
		c, err := dialEtcd(addrs)
		if err != nil {
			m.Fatalf("%v", err)
		}
		defer c.Close() //nolint:errcheck // it only reads
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		got, err := c.Get(ctx, "{"+prefix, clientv3.WithPrefix())
		if err != nil {
			m.Fatalf("%v", err)
		}
		for _, kv := range got.Kvs {
			n, _ := strconv.Atoi(string(kv.Value))
			sum += n
		}
		return sum
	}
}
