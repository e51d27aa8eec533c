package zk

import (
	"context"
	"errors"
	"strings"

	gozk "github.com/go-zookeeper/zk"
)

// A name that has no container takes four requests the ordinary way: the look at the queue, a node
// that the server refuses, the container, and the node again. Many services lock each name only
// once, so this file does it in one. Correctness does not depend on it: if the server refuses that
// request, the attempt goes the ordinary way.

// errNoNewQueue means that the server has refused the request, which has changed nothing.
var errNoNewQueue = errors.New("zk: the server has not created the container")

// enterNewQueue creates the container together with the node of the attempt, which then has the
// lock. It returns false and no error if the server refuses that, for example because the container
// exists.
func (d *driver) enterNewQueue(ctx context.Context, a *attempt) (entered bool, err error) {
	d.lookAtBacklog(ctx, a.session)
	err = d.createNode(ctx, a, a.createWithContainer)
	a.deletesContainer = err == nil && !a.request.Shared && d.hasBacklog.Load()
	if errors.Is(err, errNoNewQueue) {
		return false, nil
	}
	return err == nil, err
}

// createWithContainer is like create, but its transaction begins with the container.
func (a *attempt) createWithContainer(client *gozk.Conn, acl []gozk.ACL) error {
	results, err := client.Multi(
		&gozk.CreateRequest{Path: a.queue, Acl: acl, Flags: gozk.FlagContainer},
		a.nodeRequest(acl),
		&gozk.SetDataRequest{Path: a.queue, Version: anyVersion},
	)
	if err != nil {
		if len(results) == 3 { // so it is the server's answer
			return errNoNewQueue
		}
		return err
	}
	container := results[2].Stat
	a.node = strings.TrimPrefix(results[1].String, a.queue+"/")
	a.zxid, a.version, a.alone = container.Mzxid, container.Version, true
	return nil
}
