package checkup_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
)

var errRefused, errBroken = errors.New("refused"), errors.New("broken")

func lines(findings []fencelock.Finding) (all []string) {
	for _, f := range findings {
		all = append(all, f.String())
	}
	return all
}

func TestAnErrorNeverBecomesOK(t *testing.T) {
	run := func(ctx context.Context, lookUp string, err error) (checkup.Report, error) {
		return checkup.Survey{
			Refused: func(err error) bool { return errors.Is(err, errRefused) },
			Questions: []checkup.Question{{ID: "a", LookUp: lookUp, Ask: func(context.Context) (checkup.Answer, error) {
				return checkup.OK("fine"), err
			}}},
		}.Run(ctx)
	}
	r, err := run(t.Context(), "look", errRefused)
	require.NoError(t, err)
	require.Equal(t, []string{"unknown a: the server does not tell: refused; fix: look"}, lines(r.Findings))

	_, err = run(t.Context(), "look", errBroken)
	require.ErrorIs(t, err, errBroken)
	_, err = run(t.Context(), "", errRefused)
	require.ErrorIs(t, err, errRefused)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = run(ended, "look", errRefused)
	require.ErrorIs(t, err, errRefused)
}

func TestAnAnswerCanEndTheSurveyAndSkipTheTrial(t *testing.T) {
	r, err := checkup.Run(t.Context(),
		checkup.Known("silent", checkup.Answer{}),
		checkup.Known("a", checkup.Warning("w", "x").And(checkup.Failure("f", "y").SkipTrial().EndSurvey()).Or(checkup.OK("fine"))),
		checkup.Known("b", checkup.OK("fine")))
	require.NoError(t, err)
	require.Equal(t, []string{
		"unknown trial: not run, because of the finding a; fix: see that finding, and check again",
		"warning a: w; fix: x",
		"failure a: f; fix: y",
	}, lines(r.WithoutTrial()))
}

func TestAQuestionCanTakeTheTrialsPlaceButCannotPassIt(t *testing.T) {
	r, err := checkup.Run(t.Context(), checkup.Known(checkup.Trial, checkup.OK("fine")))
	require.NoError(t, err)
	require.Zero(t, r)

	r, err = checkup.Run(t.Context(), checkup.Known("a", checkup.OK("fine")), checkup.Known(checkup.Trial, checkup.Unknown("no room", "x")))
	require.NoError(t, err)
	require.Equal(t, checkup.Trial, r.NoTrial)
	require.Equal(t, []string{"unknown trial: no room; fix: x", "ok a: fine"}, lines(r.WithoutTrial()))
}

func TestMergeNamesTheServersOfEachFinding(t *testing.T) {
	server := func(name string, b checkup.Answer) checkup.Report {
		r, err := checkup.Survey{Server: name, Questions: []checkup.Question{
			checkup.Known("a", b), checkup.Known("b", checkup.OK("same")),
		}}.Run(t.Context())
		require.NoError(t, err)
		return r
	}
	merged := checkup.Merge([]checkup.Report{
		server("one", checkup.OK("fine")), server("two", checkup.Failure("f", "x").SkipTrial()), server("three", checkup.OK("fine")),
	})
	require.Equal(t, []string{"ok a: one, three: fine", "failure a: two: f; fix: x", "ok b: all 3 servers: same"}, lines(merged.Findings))
	require.Equal(t, "a", merged.NoTrial)
}
