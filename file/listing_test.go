package file_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/file"
)

// callsWithToken1 are the calls whose last step needs their draft.
func callsWithToken1(t *testing.T) map[string]func(f file.Fence, path string) error {
	return map[string]func(file.Fence, string) error{
		"Admit":   func(f file.Fence, path string) error { return f.Admit(t.Context(), path, 1) },
		"Replace": func(f file.Fence, path string) error { return f.Replace(t.Context(), path, 1, text("late")) },
	}
}

// A process that is stopped in the middle of a listing can miss both the marker that is removed
// meanwhile and the one that replaces it.
func TestCallIsStaleEvenIfListingsMissTheGreaterToken(t *testing.T) {
	for name, call := range callsWithToken1(t) {
		t.Run(name, func(t *testing.T) {
			path := newPath(t)
			misses := 3
			overtaken := file.HeldBack(func() {
				require.NoError(t, files.Replace(t.Context(), path, 2, text("new")))
				file.AfterListing(t, func(found []os.DirEntry) []os.DirEntry {
					if misses == 0 {
						return found
					}
					misses--
					return nil
				})
			})

			require.Equal(t, &fencelock.StaleError{Name: path, Have: 1, Want: 2}, call(overtaken, path))
			require.Zero(t, misses)
			require.Equal(t, "new", read(t, path))
		})
	}
}

// The greater token has removed the draft, and that refuses the call.
func TestCallIsRefusedEvenIfItsFirstListingMissesTheGreaterToken(t *testing.T) {
	for name, call := range callsWithToken1(t) {
		t.Run(name, func(t *testing.T) {
			path := newPath(t)
			overtaken := false
			file.AfterListing(t, func(found []os.DirEntry) []os.DirEntry {
				if overtaken {
					return found
				}
				overtaken = true
				require.NoError(t, files.Replace(t.Context(), path, 2, text("new")))
				return nil
			})

			require.Equal(t, &fencelock.StaleError{Name: path, Have: 1, Want: 2}, call(files, path))
			require.Equal(t, "new", read(t, path))
		})
	}
}

// ErrStale would blame another holder, and hide that something deletes the entries of the fence.
func TestDraftThatAnotherProgramRemovesIsNotReportedAsStale(t *testing.T) {
	for name, call := range callsWithToken1(t) {
		t.Run(name, func(t *testing.T) {
			path := newPath(t)
			cleaned := file.HeldBack(func() {
				require.NoError(t, os.RemoveAll(path+".fence"))
				require.NoError(t, os.Mkdir(path+".fence", 0o777))
			})

			err := call(cleaned, path)
			require.ErrorIs(t, err, os.ErrNotExist)
			require.NotErrorIs(t, err, fencelock.ErrStale)
			require.NoFileExists(t, path)
		})
	}
}
