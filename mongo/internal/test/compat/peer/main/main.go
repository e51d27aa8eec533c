// Command main runs a peer on package mongo; see the root module's peer.Main.
package main

import (
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	mongopeer "github.com/fencelock/fencelock/mongo/internal/test/compat/peer"
)

func main() { peer.Main(mongopeer.Open(mongopeer.Update)) }
