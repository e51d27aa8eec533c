package testserver

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	linkToSection = regexp.MustCompile(`(docs/[\w-]+\.md)#([\w-]+)`)
	commandInFix  = regexp.MustCompile("`|\\b(SET|ALTER|CONFIG) ")
	numberedStep  = regexp.MustCompile(`(?m)^\d+\. .*\n(?: +.*\n)*`)
	codeSpan      = regexp.MustCompile("`([^`]+)`")
)

// Steps returns the numbered steps of the section that a fix links to. It fails the test if the fix
// has commands of its own, because somebody would run them without reading the section.
func Steps(tb testing.TB, fix string) []string {
	tb.Helper()
	link := linkToSection.FindStringSubmatch(fix)
	if link == nil || commandInFix.MatchString(fix) {
		tb.Fatalf("testserver: want a link to a section, and no command: %s", fix)
	}
	heading := regexp.MustCompile(`(?ims)^#+ ` + strings.ReplaceAll(link[2], "-", "[- ]") + `$.*`)
	section, _, _ := strings.Cut(heading.FindString(readPage(tb, link[1])), "\n#")
	steps := numberedStep.FindAllString(section, -1)
	if steps == nil {
		tb.Fatalf("testserver: %s has no numbered steps", link[0])
	}
	return steps
}

// CodeSpans returns what stands in backquotes.
func CodeSpans(text string) (spans []string) {
	for _, m := range codeSpan.FindAllStringSubmatch(text, -1) {
		spans = append(spans, m[1])
	}
	return spans
}

// readPage takes a path from the top of the repository.
func readPage(tb testing.TB, path string) string {
	tb.Helper()
	root, err := moduleRoot()
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	page, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	return string(page)
}
