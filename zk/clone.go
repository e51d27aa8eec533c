package zk

import (
	"fmt"
	"slices"
	"strings"

	gozk "github.com/go-zookeeper/zk"
)

// cloneOps returns a deep copy of the operations of a transaction. The client encodes them in its
// own goroutine, possibly after a cancelled call has returned.
func cloneOps(ops []any) ([]any, error) {
	clones := make([]any, len(ops))
	for i, op := range ops {
		if clones[i] = cloneOp(op); clones[i] == nil {
			return nil, fmt.Errorf("operation %d (%T) must be a pointer to a CreateRequest, "+
				"SetDataRequest, DeleteRequest or CheckVersionRequest of go-zookeeper", i, op)
		}
	}
	return clones, nil
}

// cloneOp returns nil if op is not an operation of zk.Conn.Multi.
func cloneOp(op any) any {
	switch op := op.(type) {
	case *gozk.CreateRequest:
		return &gozk.CreateRequest{Path: strings.Clone(op.Path), Data: slices.Clone(op.Data), Acl: cloneACL(op.Acl), Flags: op.Flags}
	case *gozk.SetDataRequest:
		return &gozk.SetDataRequest{Path: strings.Clone(op.Path), Data: slices.Clone(op.Data), Version: op.Version}
	case *gozk.DeleteRequest:
		return &gozk.DeleteRequest{Path: strings.Clone(op.Path), Version: op.Version}
	case *gozk.CheckVersionRequest:
		return &gozk.CheckVersionRequest{Path: strings.Clone(op.Path), Version: op.Version}
	}
	return nil
}

func cloneACL(acl []gozk.ACL) []gozk.ACL {
	acl = slices.Clone(acl)
	for i, entry := range acl {
		acl[i].Scheme, acl[i].ID = strings.Clone(entry.Scheme), strings.Clone(entry.ID)
	}
	return acl
}
