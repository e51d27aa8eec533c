// Command main runs a peer on its standard input and output. Its argument is a peer.Config as JSON.
package main

import (
	"encoding/json"
	"io"
	"log"
	"os"

	"github.com/fencelock/fencelock/internal/compat/peer"
)

func main() {
	var c peer.Config
	if err := json.Unmarshal([]byte(os.Args[len(os.Args)-1]), &c); err != nil {
		log.Fatal(err)
	}
	stdio := struct {
		io.Reader
		io.WriteCloser
	}{os.Stdin, os.Stdout}
	if err := peer.Serve(c, stdio); err != nil {
		log.Fatal(err)
	}
}
