package sqllease

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/lease"
)

func TestADriverRemembersALimitedNumberOfReleases(t *testing.T) {
	var d Driver
	request := func(i int) lease.Request { return lease.Request{Key: fmt.Sprint(i), Attempt: fmt.Sprint("attempt", i)} }
	remembers := func(i int) bool {
		r := request(i)
		return d.hasReleased(Attempt{Key: r.Key, Attempt: "next"}, Row{Owner: r.Attempt, Left: time.Minute})
	}
	for i := range 5 * minRemembered {
		d.NoteRelease(request(i))
		require.True(t, remembers(max(0, i-minRemembered+1)))
		require.False(t, remembers(i-2*minRemembered))
	}
}
