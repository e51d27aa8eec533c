// Package testshort makes -short the default for the tests of this repository, so that a plain
// go test ./... takes minutes. Packages that users import, such as locktest, must not import it.
package testshort

import "flag"

// ByDefault sets -short, unless the command line has -short=false, or names what to run with -run,
// -bench or -fuzz.
//
// TestMain calls it last before it runs the tests; testserver.Main does that, too. It parses the
// command line, so a later flag.Set would override the user's flag.
func ByDefault() {
	flag.Parse()
	chosen := false
	flag.Visit(func(f *flag.Flag) {
		switch f.Name {
		case "test.short":
			chosen = true
		case "test.run", "test.bench", "test.fuzz":
			chosen = chosen || f.Value.String() != ""
		}
	})
	if chosen {
		return
	}
	if err := flag.Set("test.short", "true"); err != nil {
		panic(err)
	}
}
