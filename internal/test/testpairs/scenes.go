package testpairs

import (
	"slices"

	"github.com/fencelock/fencelock"
)

// A scene pairs each of A's calls with each script. B2 is a second lock of process B, and so on.
// Break gets the latest token of the set-up.
type scene struct {
	setUp, calls []step
	scripts      [][]step
	cue          []step // ends the set-up, but A's requests count from before it
}

var (
	used = []step{takes("B"), releases("B")}

	inspectors   = []step{breaks("A"), status("A"), lists}
	acquirers    = []step{takes("A2"), shares("A2"), withMinToken("A2", "takes"), withMinToken("A2", "shares", fencelock.Shared())}
	visitors     = slices.Concat(inspectors, acquirers)
	holdersCalls = []step{releases("A"), closes, renews}

	handOvers = [][]step{{releases("B"), wakes("C")}, {breaks("D"), wakes("C")}}
	newcomers = [][]step{
		{takes("C")},
		{takes("C"), releases("C")},
		{takes("C"), releases("C"), shares("B2")},
		{keeps("C"), releases("C")},
		{shares("C")},
		{shares("C"), releases("C")},
		{shares("C"), releases("C"), takes("B2")},
		{status("C")},
	}
	breakers = [][]step{
		{breaks("C")},
		{breaks("C"), takes("C")},
		{breaks("C"), shares("C")},
		{breaks("C"), takes("C"), releases("C")},
		{breaks("C"), keeps("C"), releases("C")},
	}
	successors = [][]step{
		{releases("B")},
		{releases("B"), takes("B2")},
		{releases("B"), takesAnotherName("B2")},
		{releases("B"), takes("C")},
		{releases("B"), shares("C")},
		{releases("B"), takes("C"), releases("C")},
		{releases("B"), keeps("C"), releases("C")},
	}
	passersBy = [][]step{
		{status("C")},
		{takes("C"), releases("C")},
		{shares("C"), releases("C")},
		{status("C"), breaksWhatItSaw},
		{status("C"), breaksWhatItSaw, takes("C"), releases("C")},
		{status("C"), breaksWhatItSaw, shares("C"), releases("C")},
	}
	readers = [][]step{
		{shares("C")},
		{shares("C"), releases("B")},
		{shares("C"), releases("B"), releases("C")},
		{withMinToken("C", "shares", fencelock.Shared())},
		{releases("B"), takes("C"), releases("C"), shares("B2")},
	}
)

var scenes = []scene{
	{calls: []step{takes("A2"), shares("A2"), status("A")}, scripts: newcomers}, // a new name
	{setUp: used, calls: visitors, scripts: newcomers},
	{setUp: used, calls: []step{takes("A2"), shares("A2")}, scripts: append(passersBy[3:], breakers[0])},

	{setUp: []step{takes("B")}, calls: visitors, scripts: slices.Concat(successors, breakers)},
	{setUp: []step{shares("B")}, calls: visitors, scripts: slices.Concat(successors, breakers, readers)},
	{setUp: []step{keeps("B")}, calls: inspectors, scripts: [][]step{{releases("B")}, {releases("B"), breaks("C"), takes("C")}}},
	{setUp: []step{keeps("B"), releases("B")}, calls: visitors, scripts: breakers},
	{setUp: []step{passes}, calls: inspectors[:1], scripts: [][]step{{releases("B2")}, breakers[1]}},
	{setUp: []step{takes("B"), queues("C", "")}, calls: visitors, scripts: handOvers},
	{setUp: []step{shares("B"), queues("C", "")}, calls: visitors, scripts: handOvers},

	{setUp: []step{takes("A")}, calls: holdersCalls, scripts: slices.Concat(breakers, newcomers)},
	{setUp: []step{keeps("A")}, calls: holdersCalls[:1], scripts: slices.Concat(breakers, newcomers)},
	{setUp: []step{shares("A")}, calls: holdersCalls, scripts: slices.Concat(breakers, newcomers)},
	{setUp: []step{shares("A"), shares("B")}, calls: holdersCalls, scripts: successors},
	{setUp: []step{takes("A"), queues("C", "")}, calls: holdersCalls, scripts: handOvers[1:]},
	{setUp: []step{shares("A"), queues("C", "")}, calls: holdersCalls, scripts: handOvers[1:]},

	handOverToA(takes("B"), queues("A2", "")),
	handOverToA(shares("B"), queues("A2", "")),
	handOverToA(takes("B"), queues("A2", " to share", fencelock.Shared())),

	{setUp: append(used, ages), calls: []step{prunes("A")}, scripts: newcomers},
	{setUp: append(used, ages), calls: acquirers, scripts: [][]step{{prunes("C")}, {prunes("C"), takes("C"), releases("C")}}},
}

func handOverToA(setUp ...step) scene {
	return scene{setUp: setUp, cue: []step{releases("B")}, calls: []step{wakes("A2")}, scripts: passersBy}
}
