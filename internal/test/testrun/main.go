// Command testrun runs the tests of several modules, for the Makefile:
//
//	go run ./internal/test/testrun [-j N] [-only DIRS] [-except DIRS] MODULE… -- [FLAG…]
//
// DIRS are folders, separated by spaces. Each stands for the packages in and below it.
// The flags are for go test. Plain go test covers one module, prints its results in alphabetical
// order, and hides why tests were skipped. testrun builds everything first, so that no compiler
// competes with a test for the processors. Then it starts the slowest packages first, reports each
// as soon as it ends, and finally lists the servers that were missing.
package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// progressInterval is the longest time without a line of output.
const progressInterval = 20 * time.Second

func main() {
	jobs := flag.Int("j", 4, "how many packages to test at the same time")
	only := flag.String("only", "", "test only the packages in and below these folders")
	except := flag.String("except", "", "leave out the packages in and below these folders")
	flag.Parse()
	modules, flags := flag.Args(), []string(nil)
	if i := slices.Index(modules, "--"); i >= 0 {
		modules, flags = modules[:i], modules[i+1:]
	}
	if len(modules) == 0 || *jobs < 1 {
		fmt.Fprintln(os.Stderr, "usage: testrun [-j N] [-only DIRS] [-except DIRS] MODULE… -- [FLAG…]")
		os.Exit(2)
	}
	if !run(os.Stdout, modules, selection{strings.Fields(*only), strings.Fields(*except)}, flags, *jobs) {
		os.Exit(1)
	}
}
