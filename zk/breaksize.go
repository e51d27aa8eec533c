package zk

import (
	"fmt"

	"github.com/fencelock/fencelock/internal/zksession"
)

// checkBreakSize refuses the transaction of breakShared if a session cannot send it. That
// transaction checks the queue, and deletes the shared token and the nodes of the readers.
func checkBreakSize(queue string, readers []string) error {
	const (
		frame     = 4 + 8 + 9 // the request's length, its header, and the header that ends the list
		operation = 9 + 4 + 4 // an operation's header, the length of its path, and its version
	)
	sizeOfDelete := func(node string) int { return operation + len(queue) + len("/") + len(node) }
	size := frame + operation + len(queue) + sizeOfDelete(sharedToken)
	for _, node := range readers {
		size += sizeOfDelete(node)
	}
	if size <= zksession.MaxRequest {
		return nil
	}
	fit := int64(len(readers)) * zksession.MaxRequest / int64(size)
	return fmt.Errorf("zk: the shared lock was not broken, because %d readers hold or await it, and "+
		"one request can end only about %d; let some of them release it, or stop their processes and "+
		"wait until their sessions have expired, and try again", len(readers), fit)
}
