//go:build unix

package main

import (
	"fmt"
	"math"
	"strconv"
)

// These limits are far above any useful value, and below those that crash a client.
const (
	maxCount   = math.MaxInt32 // go-redis panics beyond an int32
	maxEntries = 1_000_000     // the client allocates memory for each entry at once
	maxBuffer  = 1 << 30       // in bytes
)

// sizeLimits has the parameters of the clients that need such a limit.
var sizeLimits = map[string]int64{
	// go-redis
	"pool_size": maxEntries, "pipeline_pool_size": maxEntries,
	"min_idle_conns": maxCount, "pipeline_min_idle_conns": maxCount,
	"max_idle_conns": maxCount, "max_active_conns": maxCount,
	"read_buffer_size": maxBuffer, "pipeline_read_buffer_size": maxBuffer,
	"write_buffer_size": maxBuffer, "pipeline_write_buffer_size": maxBuffer,

	// pgx
	"pool_min_conns": maxEntries, "pool_min_idle_conns": maxEntries,
	"statement_cache_capacity": maxEntries, "description_cache_capacity": maxEntries,
}

// checkSizes refuses a number that would make the client panic or run out of memory. The error does
// not quote it, because it may be the rest of a password.
func (a address) checkSizes() error {
	for key, limit := range sizeLimits {
		for _, value := range a.query[key] {
			n, _ := strconv.ParseInt(value, 10, 64) // the client refuses what is no number
			if n > limit || n < -maxCount {
				return fmt.Errorf("the parameter %s is out of range; "+
					"remove it, or give it a positive number of at most %d", key, limit)
			}
		}
	}
	return nil
}
