//go:build format1

package peer

import "github.com/fencelock/fencelock"

// options returns none, because format 1 has neither Shared nor MinHold.
func options(Request) []fencelock.Option { return nil }
