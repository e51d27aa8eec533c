package zk

import (
	"cmp"
	"context"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock/internal/zksession"
)

// By default, the server removes at most 10,000 empty containers a minute, so more new names than
// that would fill its memory. While it is behind, an exclusive lock that has created its container
// also deletes it, in the transaction of its release. Otherwise the container stays, because a mix
// of names with and without containers costs more writes; see lastWasNew.
const (
	maxBacklog   = 10_000 // nodes in the folder
	backlogEvery = 100    // new names between two looks at the folder
)

// lookAtBacklog counts a new name, and now and then updates hasBacklog. If the server does not
// answer, the earlier value stays.
func (d *driver) lookAtBacklog(ctx context.Context, s *zksession.Session) {
	if d.newNames.Add(1)%backlogEvery != 0 {
		return
	}
	folder, err := zksession.Do(ctx, s, func(client *gozk.Conn) (*gozk.Stat, error) {
		_, stat, err := client.Exists(cmp.Or(d.tree.folder, "/"))
		return stat, err
	})
	if err == nil {
		d.hasBacklog.Store(folder.NumChildren > maxBacklog)
	}
}

// deleteWithContainer deletes a node, and its container unless another attempt has entered that.
// A new container begins with the same versions again, so a late request of such an attempt could
// mistake it for the old one.
func (a *attempt) deleteWithContainer(client *gozk.Conn, node string) error {
	results, err := client.Multi(&gozk.DeleteRequest{Path: node, Version: anyVersion},
		&gozk.DeleteRequest{Path: a.queue, Version: a.version})
	if err != nil && len(results) == 2 { // the server has refused, and changed nothing
		return client.Delete(node, anyVersion)
	}
	return err
}
