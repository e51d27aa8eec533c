// Command main runs a peer on package s3; see the root module's peer.Main.
package main

import (
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	s3peer "github.com/fencelock/fencelock/s3/internal/test/compat/peer"
)

func main() { peer.Main(s3peer.Open) }
