package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/examples/internal/storytest"
)

// The embedded servers stall with the program, so a shop that is starting gets no answer.
func TestTheSaleSurvivesAStallWhileAShopStarts(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), storytest.Build(t, ""), "-scenario", "pause")
	cmd.Stdout, cmd.Stderr = &out, &out
	require.NoError(t, cmd.Start())
	require.Eventually(t, func() bool { return hasChild(cmd.Process.Pid) }, time.Minute, time.Millisecond, "a shop starts")

	require.NoError(t, cmd.Process.Signal(syscall.SIGSTOP))
	time.Sleep(4 * time.Second) // the stall
	require.NoError(t, cmd.Process.Signal(syscall.SIGCONT))

	require.NoError(t, cmd.Wait(), "%s", &out)
	require.Regexp(t, `Without a fence, [1-9]\d* coupons? \w+ sold twice`, out.String())
}

// A fake clock has no stalls, so a child process opens a sale and stops itself for the sale's length.
func TestAStallDoesNotUseUpASale(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const childEnv, length = "FENCELOCK_TEST_STALLED_SALE", time.Second
	if os.Getenv(childEnv) != "" {
		began := time.Now()
		open, closing := whileRunning(t.Context(), length)
		defer closing()
		require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGSTOP))
		<-open.Done()
		require.Greater(t, time.Since(began), length+length/2)
		return
	}
	var out bytes.Buffer
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env, child.Stdout, child.Stderr = append(os.Environ(), childEnv+"=1"), &out, &out
	require.NoError(t, child.Start())
	require.Eventually(t, func() bool { return isStopped(child.Process.Pid) }, time.Minute, time.Millisecond)
	time.Sleep(length) // the stall
	require.NoError(t, child.Process.Signal(syscall.SIGCONT))
	require.NoError(t, child.Wait(), "%s", &out)
}

func isStopped(pid int) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // the process may have ended
	return bytes.Contains(status, []byte("\nState:\tT"))
}

// hasChild reports whether a process has started another one.
func hasChild(pid int) bool {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	return slices.ContainsFunc(files, func(file string) bool {
		status, _ := os.ReadFile(file) // the process may have ended
		return bytes.Contains(status, fmt.Appendf(nil, "\nPPid:\t%d\n", pid))
	})
}
