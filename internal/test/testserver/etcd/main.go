// The etcd server, built from the module proxy for the tests.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"

	// This import keeps the root module in go.mod, which raises the libraries of the server to our
	// versions. With others, the tests would download and compile gRPC and etcd's client twice.
	_ "github.com/fencelock/fencelock"
)

func main() { etcdmain.Main(os.Args) }
