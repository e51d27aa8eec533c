// Command main runs a peer on package mongo; see the root module's peer.Main.
package main

import (
	"github.com/fencelock/fencelock/internal/compat/peer"
	mongopeer "github.com/fencelock/fencelock/mongo/internal/compat/peer"
)

func main() { peer.Main(mongopeer.Open(mongopeer.Update)) }
