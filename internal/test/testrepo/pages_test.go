package testrepo

import (
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// pages returns the text of every Markdown page, by file name.
func pages(t *testing.T) map[string]string {
	t.Helper()
	enterRoot(t)
	texts := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "redlock/*.md", "examples/*.md", "examples/*/*.md", ".github/*.md", ".github/*/*.md"} {
		files, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			texts[file] = string(text)
		}
	}
	if len(texts) < 10 {
		t.Fatalf("found only %d pages", len(texts))
	}
	return texts
}

// block is a piece of code on a page.
type block struct{ page, language, code string }

var codeBlock = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```$")

func blocks(t *testing.T) (all []block) {
	for page, text := range pages(t) {
		for _, m := range codeBlock.FindAllStringSubmatch(text, -1) {
			all = append(all, block{page, m[1], m[2]})
		}
	}
	return all
}

// normalize removes indentation and empty lines from code.
func normalize(code string) string {
	var lines []string
	for line := range strings.Lines(code) {
		if line = strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	return "\n" + strings.Join(lines, "\n") + "\n"
}

// omitted is a line in a page that stands for any number of left-out lines.
const omitted = "\n// …\n"

// quotes reports whether the file contains all parts of the block, in the same order.
func quotes(block, file string) bool {
	for part := range strings.SplitSeq(block, omitted) {
		_, after, found := strings.Cut(file, "\n"+strings.Trim(part, "\n")+"\n")
		if !found {
			return false
		}
		file = "\n" + after
	}
	return true
}

// goFiles returns the normalized text of every Go file, by file name.
func goFiles(t *testing.T) map[string]string {
	t.Helper()
	enterRoot(t)
	code := map[string]string{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && strings.HasPrefix(d.Name(), "."):
			return filepath.SkipDir
		case filepath.Ext(path) != ".go":
			return nil
		}
		text, err := os.ReadFile(path)
		code[path] = normalize(string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return code
}

// All Go code on the pages is copied from files that are compiled, mostly from examples.
func TestPagesQuoteCodeThatCompiles(t *testing.T) {
	code := slices.Collect(maps.Values(goFiles(t)))
	for _, b := range blocks(t) {
		if b.language == "go" && !slices.ContainsFunc(code, func(file string) bool { return quotes(normalize(b.code), file) }) {
			t.Errorf("%s: this code is not in any Go file:\n%s", b.page, b.code)
		}
	}
}

// A wider line makes the reader scroll, and hides the comment at its end.
func TestTheListingsOfTheMainPagesFit(t *testing.T) {
	const columns, tab = 96, "    "
	mainPages := []string{
		"README.md", "docs/guide.md", "docs/postgres.md", "docs/redis.md", "docs/sql.md",
		"docs/mistakes.md", "docs/mysql.md", "docs/patterns.md", "docs/testing.md",
		"docs/consensus.md",
	}
	for _, b := range blocks(t) {
		if !slices.Contains(mainPages, b.page) {
			continue
		}
		for line := range strings.SplitSeq(b.code, "\n") {
			if n := utf8.RuneCountInString(strings.ReplaceAll(line, "\t", tab)); n > columns {
				t.Errorf("%s: this line has %d columns, but only %d fit:\n%s", b.page, n, columns, line)
			}
		}
	}
}

// At the prompt of zsh, the default shell of macOS, a # begins no comment. The rest of a pasted
// line would become arguments.
func TestTheCommandsOfThePagesCanBePasted(t *testing.T) {
	for _, b := range blocks(t) {
		isShell := b.language == "sh" || b.language == "console"
		if isShell && strings.Contains(b.code, "#") {
			t.Errorf("%s: these commands have a comment:\n%s", b.page, b.code)
		}
	}
}

func TestTheIndexListsEveryPage(t *testing.T) {
	const index = "docs/README.md"
	all := pages(t)
	for file := range all {
		name, inManual := strings.CutPrefix(file, "docs/")
		if inManual && file != index && !strings.Contains(all[index], "]("+name+")") {
			t.Errorf("%s has no link to %s", index, name)
		}
	}
}

// exceptions are the commands that TestPagesShowCommandsThatWork does not run as they stand.
var exceptions = map[string]struct {
	flags string // added to the command, so that it takes less time
	runBy string // runs the command instead of the test
}{
	"go -C examples run ./coupon": {flags: "-d 3s"},

	"go -C bench run . -svg ../docs/performance.svg -rounds 5 -d 700ms":      {flags: "-svg /dev/null -rounds 1 -d 100ms"},
	"go -C bench run . -goals -only service,cart -who redis -rounds 5 -d 1s": {flags: "-rounds 1 -d 100ms"},
	"go -C bench run . -goals -only service-fsync -rounds 7 -d 700ms":        {flags: "-rounds 1 -d 100ms"},
	"go -C bench run . -goals -only spread -who pg,mysql -rounds 3 -d 1s":    {flags: "-rounds 1 -d 100ms -who GET_LOCK"},

	"go -C bench run . -only busy -rounds 5 -d 2s": {flags: "-rounds 1 -d 500ms"},

	"go -C bench run . -only recovery": {flags: "-only recovery-spike -who redislock"},

	"go get github.com/fencelock/fencelock":              {runBy: "scripts/test-release"},
	"go get github.com/fencelock/fencelock/otel":         {runBy: "scripts/test-release"},
	"go get github.com/fencelock/fencelock/s3":           {runBy: "scripts/test-release"},
	"go get github.com/fencelock/fencelock/clientgolock": {runBy: "scripts/test-release"},

	"make test":     {runBy: ".ci/run"},
	"go test ./...": {runBy: ".ci/run, whose make test runs the same tests"},

	"make torture SEED=1 BACKEND=redis DURATION=90s": {runBy: "nightly.yml, and make test-long for 15 seconds"},
	"make torture-mustfail":                          {runBy: "make test-long"},
}

// All commands on the pages work, and print what the pages say.
func TestPagesShowCommandsThatWork(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	testserver.PostgresProgram(t) // or skip
	var commands, outputs []string
	unused := maps.Clone(exceptions)
	for _, b := range blocks(t) {
		switch b.language {
		case "go": // see TestPagesQuoteCodeThatCompiles
		case "redis": // the tests of packages redis and redlock apply these ACL rules
		case "conf": // Redis must accept these settings
			server := testserver.StartRedis(t)
			for line := range strings.Lines(b.code) {
				server.Do(append([]string{"CONFIG", "SET"}, strings.Fields(line)...)...)
			}
		case "console", "ini": // see TestTheCommandsOfThePages in cmd/fencelock, and guide_test.go in examples/carts
		case "mermaid": // a diagram
		case "sql": // the tests of examples/carts and examples/sql apply it
		case "text":
			if !isFailureOfJobtest(b) {
				outputs = append(outputs, b.code)
			}
		case "sh":
			for line := range strings.Lines(b.code) {
				command := strings.TrimSpace(line)
				delete(unused, command)
				if e := exceptions[command]; e.runBy == "" {
					commands = append(commands, strings.TrimSpace(command+" "+e.flags))
				}
			}
		default:
			t.Errorf("%s: no test runs this code, because its language is %q:\n%s", b.page, b.language, b.code)
		}
	}
	for command := range unused {
		t.Errorf("no page has this exception: %s", command)
	}

	slices.Sort(commands)
	printed := "\n"
	for _, command := range slices.Compact(commands) {
		t.Run(command, func(t *testing.T) {
			out, err := exec.CommandContext(t.Context(), "bash", "-c", command).CombinedOutput()
			if err != nil || strings.Contains(string(out), "no tests to run") {
				t.Errorf("%v\n%s", err, out)
			}
			printed += withoutNumbers(string(out))
		})
	}
	for _, output := range outputs {
		for line := range strings.Lines(withoutNumbers(output)) {
			if !strings.Contains(printed, "\n"+strings.TrimSpace(line)) {
				t.Errorf("no command prints a line that begins with %q, as in:\n%s", strings.TrimSpace(line), output)
				break
			}
		}
	}
}

// isFailureOfJobtest reports whether examples/internal/pagetest compares the block with real output.
func isFailureOfJobtest(b block) bool {
	return (b.page == "README.md" || b.page == "docs/testing.md") && strings.HasPrefix(b.code, "jobtest: ")
}

// withoutNumbers removes what differs from run to run: numbers, and the spaces that align them.
func withoutNumbers(text string) string {
	return normalize(regexp.MustCompile(`[\d. ]+`).ReplaceAllString(text, " "))
}

var link = regexp.MustCompile(`\]\(([^)#\s]*)(#[^)]*)?\)|(?:src|srcset)="([^"]+)"`)

func TestPagesHaveNoDeadLinks(t *testing.T) {
	all := pages(t)
	for file, page := range all {
		prose := codeBlock.ReplaceAllString(page, "") // a call of a generic function looks like a link
		for _, m := range link.FindAllStringSubmatch(prose, -1) {
			target := m[1] + m[3]
			if strings.Contains(target, "://") {
				continue
			}
			path := file
			if target != "" {
				path = filepath.Join(filepath.Dir(file), target)
			}
			if _, err := os.Stat(path); err != nil {
				t.Errorf("%s links to %s: %v", file, target, err)
			} else if m[2] != "" && !slices.Contains(anchors(all[path]), m[2]) {
				t.Errorf("%s links to %s%s, which has no such heading", file, target, m[2])
			}
		}
	}
}

// anchors returns the fragments that GitHub gives to the headings of a page, and those that the page
// keeps for a heading that has been renamed.
func anchors(page string) (all []string) {
	for _, m := range regexp.MustCompile(`(?m)^<a id="([\w-]+)"></a>$`).FindAllStringSubmatch(page, -1) {
		all = append(all, "#"+m[1])
	}
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(page, -1) {
		words := regexp.MustCompile(`[^\w\- ]`).ReplaceAllString(strings.ToLower(m[1]), "")
		all = append(all, "#"+strings.ReplaceAll(words, " ", "-"))
	}
	return all
}

// Error messages and comments send people to pages, too.
func TestCodeNamesOnlyPagesThatExist(t *testing.T) {
	all := pages(t)
	for file, code := range goFiles(t) {
		for _, m := range regexp.MustCompile(`\b(docs/[\w-]+\.md)(#[\w-]+)?`).FindAllStringSubmatch(code, -1) {
			if page, ok := all[m[1]]; !ok || m[2] != "" && !slices.Contains(anchors(page), m[2]) {
				t.Errorf("%s names %s, which does not exist", file, m[0])
			}
		}
	}
}
