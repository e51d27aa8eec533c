package cas_test

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// racy compares the version, and writes a moment later.
type racy struct{ *server }

func (r racy) Put(ctx context.Context, key string, data []byte, version string) (string, error) {
	if s, err := r.Get(ctx, key); err != nil || s.Version != version {
		return "", cas.ErrConflict
	}
	time.Sleep(time.Millisecond)
	next := cas.Snapshot{Data: data, Version: rand.Text(), Written: time.Now()}
	r.locked(func() { r.records[key] = next })
	return next.Version, nil
}

func TestCheckFailsOnAStoreWhosePutIsNotAtomic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		findings, err := open(t, racy{newServer()}).Check(t.Context())
		require.NoError(t, err)
		require.Len(t, findings, 1)
		require.Equal(t, fencelock.LevelFailure, findings[0].Level)
		require.Contains(t, findings[0].Message, "two holders")
	})
}

func TestRepeatedChecksLeaveTwoFreeRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		for range 5 {
			findings, err := open(t, s).Check(t.Context())
			require.NoError(t, err)
			require.Len(t, findings, 1, "a store without Watch is no finding")
			require.Equal(t, fencelock.LevelOK, findings[0].Level)
		}
		require.Len(t, s.records, 2)
		require.Empty(t, s.held())
	})
}

func TestCheckPassesWithOneWriteASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		findings, err := open(t, oneWriteASecond(newServer())).Check(t.Context())
		require.NoError(t, err)
		require.Equal(t, fencelock.LevelOK, findings[0].Level, "%q", findings)
	})
}

type withFindings struct{ *server }

func (withFindings) Check(context.Context) ([]fencelock.Finding, error) {
	return []fencelock.Finding{{ID: "own", Level: fencelock.LevelFailure, Message: "broken", Fix: "mend it"}}, nil
}

func TestCheckAddsTheFindingsOfTheStoreToThoseOfTheTrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		testlock.Check(t, open(t, withFindings{newServer()})).RequireOnly(t, "failure own")
	})
}

// forbidsChecks allows all names but those of the check.
type forbidsChecks struct{ *server }

func (f forbidsChecks) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	if strings.Contains(key, "fencelock-check") {
		return cas.Snapshot{}, cas.ErrDenied
	}
	return f.server.Get(ctx, key)
}

func TestCheckSaysIfItsOwnNamesAreForbidden(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		testlock.Check(t, open(t, forbidsChecks{newServer()})).Require(t, "trial", fencelock.LevelFailure, "the check's own names are forbidden")
	})
}
