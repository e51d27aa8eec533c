// Package testpassword generates passwords that the parser of an address can misread.
package testpassword

import (
	"iter"
	"strings"
)

const (
	punctuation = `@/:?&=%#,()[' \`
	separators  = "@/:?&= " // they split an address, so more of their sequences matter

	word, port = "zqx", "7391"
)

// Unescaped yields about 2,000 passwords, in which up to three special characters stand between
// words. The first word may be missing, or look like a port.
func Unescaped() iter.Seq[string] {
	var tails []string
	for _, a := range punctuation {
		tails = append(tails, string(a)+word)
		for _, b := range punctuation {
			tails = append(tails, string(a)+word+string(b)+word)
		}
	}
	for _, a := range separators {
		for _, b := range separators {
			tails = append(tails, string(a)+string(b)+word)
			for _, c := range separators {
				tails = append(tails, string(a)+word+string(b)+word+string(c)+word)
			}
		}
	}
	return func(yield func(string) bool) {
		for _, tail := range tails {
			if !yield(tail) || !yield(word+tail) || !yield(port+tail) {
				return
			}
		}
	}
}

// ShowsIn reports whether text has a word of such a password.
func ShowsIn(text string) bool {
	return strings.Contains(text, word) || strings.Contains(text, port)
}
