package zksession

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"sync"
)

// The server can create a container as part of a transaction. But it answers that operation with
// the path and the node's Stat, a kind of result that the library (v1.0.4) cannot decode. So a
// connection takes the Stat out, if it belongs to the first operation.

// Operations of the protocol.
const (
	opCreate  = 1
	opMulti   = 14
	opCreate2 = 15 // its result has a Stat
)

// replies reads the messages of one connection.
type replies struct {
	multis sync.Map     // the ids of the transactions that await their reply
	unread bytes.Buffer // the rest of the present message
}

// expect is called for each request. It begins with its length, its id and its operation.
func (r *replies) expect(request []byte) {
	if len(request) >= 12 && binary.BigEndian.Uint32(request[8:]) == opMulti {
		r.multis.Store(binary.BigEndian.Uint32(request[4:]), struct{}{})
	}
}

// read is like from.Read. After an error, the connection is of no more use.
func (r *replies) read(from io.Reader, p []byte) (int, error) {
	if r.unread.Len() == 0 {
		if err := r.next(from); err != nil {
			r.unread.Reset()
			return 0, err
		}
	}
	return r.unread.Read(p)
}

func (r *replies) next(from io.Reader) error {
	if _, err := io.CopyN(&r.unread, from, 4); err != nil {
		return err
	}
	if _, err := io.CopyN(&r.unread, from, int64(binary.BigEndian.Uint32(r.unread.Bytes()))); err != nil {
		return err
	}
	if reply := r.unread.Bytes(); len(reply) >= 8 {
		if _, isMulti := r.multis.LoadAndDelete(binary.BigEndian.Uint32(reply[4:])); isMulti {
			r.unread.Truncate(len(withoutStat(reply)))
		}
	}
	return nil
}

// withoutStat turns the first result in the reply to a transaction into that of a plain create, in
// place, if it has a Stat.
func withoutStat(reply []byte) []byte {
	// The reply begins with its length, its id, a zxid and an error. A result begins with its
	// operation, a flag and an error. The path follows, after its length.
	const operationAt = 4 + 4 + 8 + 4
	const pathLengthAt, statSize = operationAt + 4 + 1 + 4, 68
	if len(reply) < pathLengthAt+4 || binary.BigEndian.Uint32(reply[operationAt:]) != opCreate2 {
		return reply
	}
	statAt := pathLengthAt + 4 + int64(binary.BigEndian.Uint32(reply[pathLengthAt:]))
	if statAt+statSize > int64(len(reply)) {
		return reply
	}
	reply = slices.Delete(reply, int(statAt), int(statAt)+statSize)
	binary.BigEndian.PutUint32(reply, uint32(len(reply)-4))
	binary.BigEndian.PutUint32(reply[operationAt:], opCreate)
	return reply
}
