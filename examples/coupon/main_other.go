//go:build !unix

package main

import (
	"fmt"
	"os"
)

func main() {
	fmt.Fprintln(os.Stderr,
		"coupon: the sale pauses processes with Unix signals, so run it on Linux, macOS or WSL")
	os.Exit(1)
}
