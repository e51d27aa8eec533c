package sqlkit

import (
	"slices"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// The defaults of pg.Open and mysqldsn.Open. internal/test/torture/failover tests them while a host
// vanishes.
const (
	// WorkConnections limits the caller's pool, so that a burst of requests cannot fill the server.
	WorkConnections = 8

	openTTL = 45 * time.Second // outlasts a failover of 15 s
)

// WithOpenDefaults returns opts, followed by the default TTL of Open. It comes last so that an
// error still has the right index of a nil option.
func WithOpenDefaults(opts []fencelock.Option) []fencelock.Option {
	return append(slices.Clip(opts), func(s *option.Set) {
		if !s.Given(option.TTL) {
			fencelock.TTL(openTTL)(s)
		}
	})
}
