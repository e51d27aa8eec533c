package mem_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/mem"
)

func TestListRefusesAPrefixThatIsLongerThanAnyName(t *testing.T) {
	t.Parallel()
	locker, err := mem.New(mem.NewServer())
	require.NoError(t, err)
	defer func() { require.NoError(t, locker.Close(t.Context())) }()
	errorsOfList := func(prefixBytes int) (errs []error) {
		for _, err := range locker.List(t.Context(), strings.Repeat("a", prefixBytes)) {
			errs = append(errs, err)
		}
		return errs
	}

	require.Empty(t, errorsOfList(option.MaxName))
	errs := errorsOfList(option.MaxName + 1)
	require.Len(t, errs, 1)
	require.ErrorContains(t, errs[0], "the prefix has 8193 bytes")
}
