package mongo

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// restore loads a file of testdata, which has one document a line in canonical Extended JSON, as
// mongoexport writes it.
func restore(t *testing.T, file string) *mongo.Collection {
	text, err := os.ReadFile(filepath.Join("testdata", file))
	require.NoError(t, err)
	c := newCollection(t, shared(t))
	for line := range strings.Lines(string(text)) {
		var doc bson.D
		require.NoError(t, bson.UnmarshalExtJSON([]byte(line), true, &doc))
		_, err = c.InsertOne(t.Context(), doc)
		require.NoError(t, err)
	}
	return c
}

// The sample has the documents of this module's first release, so never change it. Its tokens are
// from the year 2100, because the clock alone would exceed a token from the past.
func TestFormat5Opens(t *testing.T) {
	const first, last fencelock.Token = 4102444800_000001, 4102444800_000256
	ctx, locks, invoices := t.Context(), restore(t, "format5/locks.jsonl"), restore(t, "format5/invoices.jsonl")
	require.NoError(t, Migrate(ctx, locks))
	l := open(t, locks)

	var taken []string
	for e, err := range l.List(ctx, "") {
		require.NoError(t, err)
		require.Equal(t, "web-3", e.Holder)
		_, err = l.TryAcquire(ctx, e.Name)
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, l.Break(ctx, e.Name, first))
		taken = append(taken, e.Name)
	}
	require.ElementsMatch(t, []string{"held", "kept"}, taken)

	_, err := l.driver.Try(ctx, request("fencelock/undone", "00000000000000000000000000000004"))
	require.ErrorIs(t, err, fencelock.ErrHeld, "the tombstone")
	for _, name := range []string{"held", "kept", "expired", "broken", "undone", "orders/7", "größe} 5%", "\xff"} {
		require.Greater(t, testlock.Try(t, l, name).Token(), last, name)
	}

	for id, want := range map[string]invoice{"admitted": {}, "updated": {100}} {
		var got invoice
		_, err = Load(ctx, invoices, id, first-1, &got)
		require.ErrorIs(t, err, fencelock.ErrStale)
		_, err = Load(ctx, invoices, id, first, &got)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}
