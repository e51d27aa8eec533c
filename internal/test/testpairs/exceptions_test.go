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
		world:  &world{t: t, Allowed: []Exception{AllowView("this test", `C sees: (A2|B),`)}},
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

func TestABreakThatGivesUpHidesNoOtherFault(t *testing.T) {
	const (
		givesUp = `: fencelock: break "x": we cannot find the session; look for it in pg_locks`
		byA     = "B takes | A breaks"
		cHolds  = " | B releases, C takes | D sees: C, D takes: held"
		cLoses  = " | B releases, C takes | D sees: nobody, D takes"
		byC     = "B takes, B releases | A2 takes | C sees: "
		stays   = " | D sees: A2"
		ends    = " | D sees: nobody"
	)
	endsLockOfC := Allow("this test", `A breaks \| B releases, C takes \| D sees: nobody`)
	exceptions := []Exception{TokenOfPreviousGrant, BreakGivesUp, endsLockOfC}
	p := pair{
		world: &world{t: t, Allowed: exceptions},
		serial: []string{
			byA + cHolds,
			byC + "nobody, C breaks that: nothing" + stays,
			byC + "A2, C breaks that" + ends,
		},
	}
	for story, allowed := range map[string]bool{
		byA + givesUp + cHolds:                     true,
		byA + givesUp + cLoses:                     false,
		byA + ": another error" + cHolds:           false,
		byC + "B, C breaks that" + givesUp + stays: true,
		byC + "B, C breaks that" + givesUp + ends:  false,
		byC + "A2, C breaks that" + givesUp + ends: false,
	} {
		require.Equal(t, allowed, p.isAllowed(story), story)
	}

	require.False(t, p.isRightWithout(BreakGivesUp.onlyError, byA+cHolds), "the story has no such error")

	// A wrong view needs an exception of its own.
	wrongView := byC + "B, C breaks that" + givesUp + stays
	for name, others := range map[string][]Exception{
		"there is none":          nil,
		"it is for another view": {AllowView("this test", `C sees: Z`)},
		"it is not for a view":   {Allow("this test", `C sees: B, C breaks that \|`)},
	} {
		p.Allowed = append(others, BreakGivesUp)
		require.False(t, p.isAllowed(wrongView), name)
	}
}
