package sqldial

import (
	"net"
	"sync"
	"time"
	"weak"
)

// With several hosts, each new connection dials the vanished one first, up to three times. Each
// holder in turn would do that under its lock. So the process remembers silent addresses.
//
// Silence alone does not shorten a dial, because the full time carries callers through a short
// partition. Nor does an answer from another address, which may be a standby that the driver
// rejects. The driver must have kept a connection to another address.

const (
	shortLimit = 100 * time.Millisecond
	loginTime  = time.Second // a driver has kept a connection that is open for longer
)

var silent silentAddresses

// silentAddresses has the addresses whose last dial had no answer. It is safe for concurrent use.
type silentAddresses struct {
	mu  sync.Mutex
	all map[string]silence
}

type silence struct {
	noticed   time.Time                 // by the last dial that has waited in vain for its full time
	successor weak.Pointer[net.TCPConn] // a later connection to another address
	connected time.Time                 // of successor
}

// limit returns how long a handshake may take. No address is skipped, because it may be the primary
// again. After silenceLimit, it gets its full time, because it may be too far away for shortLimit.
func (s *silentAddresses) limit(address string) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.all[address]
	if time.Since(a.noticed) < silenceLimit && time.Since(a.connected) > loginTime && a.hasSuccessor() {
		return shortLimit
	}
	return handshakeLimit
}

// note records the result of a dial. conn is nil if it has failed.
func (s *silentAddresses) note(address string, conn *net.TCPConn, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if conn != nil {
		delete(s.all, address)
	} else if took > handshakeLimit/2 { // not a refusal, a short dial or an impatient caller
		if s.all == nil {
			s.all = map[string]silence{}
		}
		a := s.all[address]
		a.noticed = time.Now()
		s.all[address] = a
	}
	for other, a := range s.all {
		if time.Since(a.noticed) > time.Minute {
			delete(s.all, other)
		} else if conn != nil && !a.hasSuccessor() {
			s.all[other] = silence{a.noticed, weak.Make(conn), time.Now()}
		}
	}
}

func (a silence) hasSuccessor() bool {
	conn := a.successor.Value()
	if conn == nil {
		return false
	}
	socket, _ := conn.SyscallConn()                // fails only for a zero TCPConn
	return socket.Control(func(uintptr) {}) == nil // it is still open
}
