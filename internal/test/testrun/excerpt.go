package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

// How many lines of a failure are shown. The first ones usually have the cause.
const (
	firstLines = 60
	lastLines  = 25
)

// excerpt returns the beginning and the end of a long output, and saves the whole in a file.
func excerpt(output string) string {
	whole := strings.TrimSpace(output)
	lines := strings.Split(whole, "\n")
	if len(lines) <= firstLines+lastLines {
		return whole
	}
	file, err := os.CreateTemp("", "fencelock-failed-*.log")
	if err != nil {
		return whole
	}
	_, err = file.WriteString(output)
	if closeErr := file.Close(); err != nil || closeErr != nil {
		return whole
	}
	return fmt.Sprintf("%s\n… %d more lines are in %s …\n%s", strings.Join(lines[:firstLines], "\n"),
		len(lines)-firstLines-lastLines, file.Name(), strings.Join(lines[len(lines)-lastLines:], "\n"))
}

var failLine = regexp.MustCompile(`(?m)^ *--- FAIL: (\S+)`)

// failedTests names the first and the last test that failed, for the summary. A test whose subtest
// has failed does not count.
func failedTests(output string) string {
	var names []string
	for _, m := range failLine.FindAllStringSubmatch(output, -1) {
		if n := len(names); n > 0 && strings.HasPrefix(m[1], names[n-1]+"/") {
			names = names[:n-1]
		}
		names = append(names, m[1])
	}
	switch len(names) {
	case 0:
		return ""
	case 1:
		return ": " + names[0]
	}
	return fmt.Sprintf(": %d tests, first %s, last %s", len(names), names[0], names[len(names)-1])
}
