package mysql

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/fencelock/fencelock/internal/sqllease"
)

func TestAWaiterWaitsForTheRowOnlyIfOthersGetThrough(t *testing.T) {
	const ttl, moment = time.Minute, 10 * time.Millisecond
	for name, c := range map[string]struct {
		row  sqllease.Row
		want bool
	}{
		"just taken":        {sqllease.Row{Owner: "a", TTL: ttl, Left: ttl - moment}, true},
		"just released":     {sqllease.Row{TTL: ttl, Left: -moment}, true},
		"taken long ago":    {sqllease.Row{Owner: "a", TTL: ttl, Left: ttl - time.Second}, false},
		"released long ago": {sqllease.Row{TTL: ttl, Left: -time.Second}, false},
		"just expired":      {sqllease.Row{Owner: "a", TTL: ttl, Left: -moment}, false},
		"full queue":        {sqllease.Row{Left: -moment, Waiters: sqllease.QueueSize}, false},
	} {
		assert.Equal(t, c.want, worthWaitingFor(c.row), name)
	}
}
