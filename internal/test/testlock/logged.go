package testlock

import (
	"log"
	"strings"
)

// Logged runs an example and returns what it writes to the standard logger.
func Logged(example func()) string {
	var text strings.Builder
	before := log.Writer()
	log.SetOutput(&text)
	func() {
		defer log.SetOutput(before) // before text is read, because other goroutines may log, too
		example()
	}()
	return text.String()
}
