package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// fakeProc returns a folder like /proc. Each process has a folder, and those that run have a stat.
func fakeProc(t *testing.T, runs map[string]bool) string {
	t.Helper()
	proc := t.TempDir()
	for pid, hasStat := range runs {
		require.NoError(t, os.Mkdir(filepath.Join(proc, pid), 0o700))
		if hasStat {
			stat := pid + " (a) S" + strings.Repeat(" 0", 31) + "\n"
			require.NoError(t, os.WriteFile(filepath.Join(proc, pid, "stat"), []byte(stat), 0o600))
		}
	}
	return proc
}

// The guard reads the table up to 20 times a second, however many processes the machine has.
func TestReadingTheTableOpensOneFileOfEachProcess(t *testing.T) {
	t.Parallel()
	proc := fakeProc(t, map[string]bool{"7": true})
	watcher, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	require.NoError(t, err)
	defer unix.Close(watcher)
	_, err = unix.InotifyAddWatch(watcher, filepath.Join(proc, "7"), unix.IN_OPEN)
	require.NoError(t, err)

	require.Equal(t, []int{7}, pids(readProcesses(proc)))

	events := make([]byte, 4096)
	n, err := unix.Read(watcher, events)
	require.NoError(t, err)
	opened := strings.TrimRight(string(events[unix.SizeofInotifyEvent:n]), "\x00")
	require.Equal(t, "stat", opened, "the only event")
}

func TestAProcessThatEndsDuringTheReadHidesNoOther(t *testing.T) {
	t.Parallel()
	proc := fakeProc(t, map[string]bool{"1": true, "2": false, "30": true, "self": true})
	require.ElementsMatch(t, []int{1, 30}, pids(readProcesses(proc)))
}
