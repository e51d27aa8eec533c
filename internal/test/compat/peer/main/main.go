// Command main runs a peer on a backend of the root module; see peer.Main.
package main

import (
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/compat/peer/backends"
)

func main() { peer.Main(backends.Open) }
