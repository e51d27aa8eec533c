package zksession

import (
	"context"
	"encoding/binary"
	"errors"

	gozk "github.com/go-zookeeper/zk"
)

// Watch returns a channel that is closed when a node changes, or at once if it does not exist. It is also closed when the
// session gets a new connection, because the server forgets the watches of the old one. So the caller has to look at the node.
// The end of the session does not close the channel.
//
// All who watch a node share one watch, which stays when they leave. The library cannot remove it, and the next wait for
// the same node needs no request. If the request of the first caller fails or is cancelled, the channel is closed for all.
func (s *Session) Watch(ctx context.Context, path string) (changed <-chan struct{}, err error) {
	s.mu.Lock()
	w := s.watches[path]
	isNew := w == nil
	if isNew {
		w = make(chan struct{})
		s.watches[path] = w
	}
	s.mu.Unlock()
	if !isNew {
		return w, nil
	}
	_, err = Do(ctx, s, func(client *gozk.Conn) (struct{}, error) {
		_, _, err := client.Get(path) // addWatchFlag makes this request set the watch
		return struct{}{}, err
	})
	if err != nil {
		s.notify(path) // there may be no watch; the others have to look at the node again
	}
	if errors.Is(err, gozk.ErrNoNode) {
		err = nil
	}
	return w, err
}

// addWatchFlag is called by conn.Write for each request. If the request reads a node that somebody wants to watch,
// addWatchFlag changes it so that the server also sets a watch.
//
// GetW of the library sends the same bytes. But then the library remembers the watch, and sets it again on the next
// connection. That code has a data race in v1.0.4: sendSetWatches reads lastZxid while recvLoop writes it. It would make
// the tests of our users fail now and then.
func (s *Session) addWatchFlag(request []byte) {
	// The request has four numbers: its length, its id, the operation, and the length of the path. The path and the flag follow.
	const operationAt, pathAt = 8, 16
	const getData = 4 // the operation that reads a node
	flagAt := len(request) - 1
	if flagAt < pathAt || binary.BigEndian.Uint32(request[operationAt:]) != getData {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watches[string(request[pathAt:flagAt])] != nil {
		request[flagAt] = 1
	}
}

// onEvent is called by the library. It must not block.
func (s *Session) onEvent(e gozk.Event) {
	switch {
	case e.Type != gozk.EventSession:
		s.notify(e.Path)
	case e.State == gozk.StateHasSession: // on a new connection
		s.notifyAll()
	}
}

func (s *Session) notifyAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.watches {
		close(w)
	}
	clear(s.watches)
}

func (s *Session) notify(path string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.watches[path]; w != nil {
		close(w)
		delete(s.watches, path)
	}
}
