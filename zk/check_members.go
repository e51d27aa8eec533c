package zk

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/zksession"
)

// memberTimeout is how long a server may take to open a session for the check.
const memberTimeout = 10 * time.Second

// member is a session that stays on one address.
type member struct {
	addr string
	*zksession.Session
	err error // if the session is not open
}

// checkMembers creates an ephemeral node through one address, and looks for it through the others.
// ZooKeeper has no id for an ensemble, and all standalone servers have the same empty configuration.
func (d *driver) checkMembers(ctx context.Context) (checkup.Answer, error) {
	opening, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	addrs := d.config.Addresses(opening)
	if len(addrs) == 1 {
		return checkup.Answer{}, nil
	}
	members := make([]member, len(addrs))
	var running sync.WaitGroup
	for i, addr := range addrs {
		config := d.config
		config.Servers, config.Adapted = []string{addr}, func(time.Duration) {}
		s := zksession.Open(config)
		defer func() { _ = s.Close(ctx) }() // deletes the node
		running.Go(func() { members[i] = member{addr, s, catchUp(opening, s, "/")} })
	}
	running.Wait()

	var silence checkup.Answer
	var silent []string
	for _, m := range members {
		if m.err != nil {
			silent = append(silent, m.addr)
			silence = checkup.Warning(fmt.Sprintf("no answer from %s, so the check cannot compare the data there, "+
				"and the next server that fails can cost locks: %v", strings.Join(silent, ", "), m.err), "start the server, or correct its address")
		}
	}
	if members = slices.DeleteFunc(members, func(m member) bool { return m.err != nil }); len(members) < 2 {
		return silence, ctx.Err()
	}
	stranger, err := d.findStranger(ctx, members[0], members[1:])
	switch {
	case err != nil:
		return checkup.Answer{}, err
	case stranger != "":
		return checkup.Failure(members[0].addr+" and "+stranger+" do not belong to one ensemble, so there can be two holders",
			"stop all processes that use these locks, and give them only the addresses of one ensemble").SkipTrial(), nil
	}
	return silence.Or(checkup.OK(fmt.Sprintf("all %d addresses lead to the same data", len(members)))), nil
}

// findStranger returns the address of one of the others that lacks a node which first has, or "".
func (d *driver) findStranger(ctx context.Context, first member, others []member) (string, error) {
	node := d.queue(d.prefix + "fencelock-check/" + rand.Text())
	create := func(client *gozk.Conn) (string, error) { return client.Create(node, nil, gozk.FlagEphemeral, d.acl) }
	_, err := zksession.Do(ctx, first.Session, create)
	for try := 0; try < 3 && errors.Is(err, gozk.ErrNoNode); try++ { // the server removes empty containers
		if err = d.createContainer(ctx, first.Session, parentOf(node)); err == nil {
			_, err = zksession.Do(ctx, first.Session, create)
		}
	}
	if err != nil && !errors.Is(err, gozk.ErrNodeExists) {
		return "", err
	}
	for _, m := range others {
		// Unlike a read, a heartbeat goes through the leader.
		if _, _, err = m.Heartbeat(ctx, node); errors.Is(err, gozk.ErrNoNode) {
			_, _, err = first.Heartbeat(ctx, node) // it proves nothing if the node has gone with its session
			return m.addr, err
		} else if err != nil {
			return "", err
		}
	}
	return "", nil
}
