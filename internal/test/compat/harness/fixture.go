package harness

import (
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var write = flag.Bool("write", false, "write the fixtures of the present format")

// SkipUnlessWriting skips a test that writes fixtures, unless it was asked to.
func SkipUnlessWriting(t *testing.T) {
	if !*write {
		t.Skip("only with -write")
	}
}

// Names has each shape of name that gets another shape of key on some backend.
var Names = []string{"orders/7", "{user}:42", "größe} 5%"}

// Fixture is what a release has left in a backend.
type Fixture struct {
	Dump   string // the data
	Tokens string // what the release has issued
}

// ReadFixture reads from the folder testdata.
func ReadFixture(t *testing.T, format Format, backend string) Fixture {
	dump, err := os.ReadFile(format.path(backend) + ".dump")
	require.NoError(t, err)
	tokens, err := os.ReadFile(format.path(backend) + ".tokens")
	require.NoError(t, err)
	return Fixture{string(dump), string(tokens)}
}

// Write stores f as a fixture of the present format, unless that format already has one.
func (f Fixture) Write(t *testing.T, backend string) {
	base := formats[len(formats)-1].path(backend)
	require.NoFileExists(t, base+".dump", "a fixture never changes; declare a new format first")
	require.NoError(t, os.MkdirAll(filepath.Dir(base), 0o750))
	require.NoError(t, os.WriteFile(base+".dump", []byte(f.Dump), 0o600))
	require.NoError(t, os.WriteFile(base+".tokens", []byte(f.Tokens), 0o600))
}

func (f Format) path(backend string) string {
	return filepath.Join("testdata", string(f), backend)
}

// Future is where the tokens of the fixtures come from. A token from the past would show nothing,
// because the clock alone would make the next one greater. MariaDB's clock ends in January 2038.
var Future = time.Date(2037, time.December, 1, 0, 0, 0, 0, time.UTC)

// ToLines converts values to JSON, one value a line.
func ToLines[T any](t *testing.T, values []T) string {
	var text strings.Builder
	for _, v := range values {
		require.NoError(t, json.NewEncoder(&text).Encode(v))
	}
	return text.String()
}

// FromLines is the reverse of ToLines.
func FromLines[T any](t *testing.T, text string) (values []T) {
	for line := range strings.Lines(text) {
		var v T
		require.NoError(t, json.Unmarshal([]byte(line), &v))
		values = append(values, v)
	}
	return values
}
