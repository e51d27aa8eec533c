package cas_test

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/cas"
)

// The results are stored, so they must never change.
func TestSafeName(t *testing.T) {
	for _, name := range []string{"a", "my-operator.example.com", strings.Repeat("x", 253)} {
		require.Equal(t, name, cas.SafeName(name))
	}
	for name, stem := range map[string]string{
		"fencelock/Invoices 2026":      "fencelock-invoices-2026",
		"A":                            "a",
		"a\n":                          "a",
		"a..b":                         "a-b",
		"-\xff/ü":                      "lock",
		strings.Repeat("x", 254):       strings.Repeat("x", 60),
		"a." + strings.Repeat("0", 32): "a-" + strings.Repeat("0", 32),
	} {
		sum := sha256.Sum256([]byte(name))
		require.Equal(t, fmt.Sprintf("%s.%x", stem, sum[:16]), cas.SafeName(name))
	}
}
