package testpairs

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnAllowedViewHidesNoWrongBreak(t *testing.T) {
	const (
		stays = " | D sees: 1 sharing A2"
		ends  = " | D sees: nobody"
	)
	p := pair{
		world:  &world{t: t, Backend: Backend{Allowed: []Exception{AllowView("this test", `C sees: (A2|B),`)}}},
		serial: []string{"C sees: nobody, C breaks that: nothing" + stays, "C sees: 1 sharing A2, C breaks that" + ends},
	}
	for story, allowed := range map[string]bool{
		"C sees: A2, C breaks that" + ends:  true,
		"C sees: A2, C breaks that" + stays: false,
		"C sees: B, C breaks that" + stays:  true,
		"C sees: B, C breaks that" + ends:   false,
	} {
		require.Equal(t, allowed, p.isAllowed(story), story)
	}
}
