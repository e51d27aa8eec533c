//go:build unix

package main

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// A process cannot tell whether a signal was sent to it alone, as by Docker, or to its whole process
// group, as by timeout or Ctrl-C. But only the second kind may reach the program's children, and on
// a terminal, where the program is in our group, we must not repeat it.
//
// The witness tells the two apart. It is a process in our group that nobody signals by itself. The
// guard cannot do this job, because it has to survive a KILL to our group. After each signal, we
// send the witness one byte. It answers with the numbers of the signals that it has got, and a zero.
const witnessName = "lock-witness" // its argv[0], which "pkill -f fencelock" must not match

// witnessWait is how long the witness waits for signals before it answers.
const witnessWait = 50 * time.Millisecond

// questionsFD is where the witness reads. With a pipe as its standard input, a fencelock around
// ours would take its job for a pipeline, and pass no TERM on to us.
const questionsFD = 3

// witness is that process, as the process that holds the lock sees it.
type witness struct {
	process   *os.Process
	questions io.Writer
	answers   *bufio.Reader
}

// startWitness returns when the witness is ready.
func startWitness(self string, env []string) (*witness, error) {
	asked, questions, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer func() { _ = asked.Close() }()
	cmd := &exec.Cmd{
		Path: self, Args: []string{witnessName}, Env: env, Stderr: os.Stderr, ExtraFiles: []*os.File{asked},
		Stdin: os.Stdin, // nil would need /dev/null, which a chroot may lack
	}
	answers, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err = cmd.Start(); err != nil {
		return nil, err
	}
	w := &witness{cmd.Process, questions, bufio.NewReader(answers)}
	w.answer()
	return w, nil
}

// answer returns the numbers of signals. If the witness has died, there are none, and so each
// signal counts as one to fencelock alone.
func (w *witness) answer() []byte {
	// Somebody may have stopped our group, and continued only us.
	wake := time.AfterFunc(time.Second, func() { _ = w.process.Signal(unix.SIGCONT) })
	defer wake.Stop()
	answer, _ := w.answers.ReadBytes(0)
	return answer
}

// commands returns the guard's commands for a signal, and for those that have arrived by the time
// the witness answers. Equal signals merge, as pending ones do in the kernel. Otherwise the program
// would get two from timeout, which signals first us and then our group.
func (w *witness) commands(first os.Signal, more <-chan os.Signal) (commands []byte) {
	_, _ = w.questions.Write([]byte{'\n'})
	seen := w.answer()
	for _, s := range append([]os.Signal{first}, pending(more)...) {
		command := byte(s.(unix.Signal))
		if slices.Contains(seen, command) {
			command |= toGroup
		}
		if !slices.Contains(commands, command) {
			commands = append(commands, command)
		}
	}
	return commands
}

// dismiss waits until the witness has ended, because process 1 of a container may not collect it.
func (w *witness) dismiss() {
	_ = w.process.Kill()
	_, _ = w.process.Wait()
}

// testify is the main function of the witness. It ends when fencelock does.
func testify() {
	setProcessName(witnessName)
	signals := catch(openTerminal())
	_, _ = os.Stdout.Write([]byte{0})
	for questions := bufio.NewScanner(os.NewFile(questionsFD, "questions")); questions.Scan(); {
		time.Sleep(witnessWait)
		var answer []byte
		for _, s := range pending(signals) {
			answer = append(answer, byte(s.(unix.Signal)))
		}
		_, _ = os.Stdout.Write(append(answer, 0))
	}
}

// pending takes the signals that wait in a channel, which must have no other reader.
func pending(signals <-chan os.Signal) (taken []os.Signal) {
	for range len(signals) {
		taken = append(taken, <-signals)
	}
	return taken
}
