package testserver

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// shownLines is how much of a server's log a failed test prints. More would bury the failure.
const shownLines = 3

// saveLog copies the log out of the server's folder, which is about to be removed. It returns where
// the copy is, and the last lines.
func (p *Process) saveLog() string {
	program := filepath.Base(p.command.Path)
	whole, err := os.ReadFile(p.log)
	if err != nil || len(whole) == 0 {
		return program + " has left no log"
	}
	lines := strings.Split(strings.TrimSpace(string(whole)), "\n")
	if len(lines) <= shownLines {
		return fmt.Sprintf("the log of %s:\n%s", program, strings.Join(lines, "\n"))
	}
	file, err := os.CreateTemp("", "fencelock-failed-"+program+"-*.log")
	if err != nil {
		return fmt.Sprintf("end of the log of %s:\n%s", program, p.Log())
	}
	defer func() { _ = file.Close() }()
	_, _ = file.Write(whole)
	return fmt.Sprintf("the log of %s is in %s, and ends with:\n%s", program, file.Name(), strings.Join(lines[len(lines)-shownLines:], "\n"))
}
