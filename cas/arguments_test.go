package cas_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testargs"
)

func TestArgumentsOfTheLockerMayBeReused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &link{Store: newServer()}
		s.Jitter(time.Millisecond) // so that a call can be interrupted
		testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
			return open(t, s, opts...)
		})
	})
}

func TestArgumentsOfSafeNameMayBeReused(t *testing.T) {
	var buf testargs.Buffer
	name := cas.SafeName(buf.String("a"))
	buf.Overwrite()
	require.Equal(t, "a", name)
}
