// Package harness builds and runs the peers of package compat. The tests of module s3 share it.
package harness

import (
	"bytes"
	"encoding/json"
	"io"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Program is a peer for the backends of one module.
type Program struct {
	Root   string // of the repository, from the test's directory
	Module string // its folder below Root; the main package is internal/test/compat/peer/main there
	Open   peer.Open
}

// building keeps a test from finding a program that another one is still writing.
var building sync.Mutex

// Build compiles the program against LastRelease, unless an earlier test has, and returns its path.
func (p Program) Build(t *testing.T) string {
	building.Lock()
	defer building.Unlock()
	program := filepath.Join(testserver.SharedDir(t), p.Module, "peer")
	if _, err := os.Stat(program); err != nil {
		p.compile(t, program)
	}
	return program
}

func (p Program) compile(t *testing.T, program string) {
	git := testserver.Binary(t, "install git", "git")
	if exec.CommandContext(t.Context(), git, "cat-file", "-e", LastRelease+"^{commit}").Run() != nil {
		testserver.Missing(t, "the git history lacks the commit %s; run git fetch --unshallow", LastRelease)
	}
	tree := t.TempDir()
	archive := filepath.Join(tree, "release.tar")
	Output(t, p.Root, git, "archive", "--output", archive, LastRelease)
	Output(t, tree, "tar", "-xf", archive)
	const dir = "internal/test/compat/peer"
	for _, source := range []string{dir, filepath.Join(p.Module, dir)} {
		require.NoError(t, os.RemoveAll(filepath.Join(tree, source)))
		require.NoError(t, os.CopyFS(filepath.Join(tree, source), os.DirFS(filepath.Join(p.Root, source))))
	}
	Output(t, filepath.Join(tree, p.Module), "go", "build", "-buildvcs=false", "-o", program, "./"+dir+"/main")
}

// Output runs a program in dir.
func Output(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s: %s", cmd, &stderr)
	return string(out)
}

// Process is a running peer. It ends with the test.
type Process struct {
	Name   string // for messages
	client *rpc.Client
}

// StartOld runs a program that Program.Build has returned.
func StartOld(t *testing.T, program string, c peer.Config) Process {
	config, err := json.Marshal(c)
	require.NoError(t, err)
	cmd := exec.Command(program, string(config)) //nolint:noctx // it ends when its input does
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	client := rpc.NewClient(struct {
		io.Reader
		io.WriteCloser
	}{out, in})
	t.Cleanup(func() {
		_ = client.Close()
		assert.NoError(t, cmd.Wait(), "the old peer: %s", &stderr)
	})
	return Process{"the old code", client}
}

// StartPresent runs a peer in this process.
func (p Program) StartPresent(t *testing.T, c peer.Config) Process {
	ours, theirs := net.Pipe()
	ended := make(chan error, 1)
	go func() { ended <- peer.Serve(p.Open, c, theirs) }()
	client := rpc.NewClient(ours)
	t.Cleanup(func() {
		_ = client.Close()
		assert.NoError(t, <-ended, "the present peer")
	})
	return Process{"the present code", client}
}

// Call makes a request. Unlike the other methods, it may be called from any goroutine.
func (p Process) Call(r peer.Request) (reply peer.Reply) {
	if err := p.client.Call("Peer.Do", r, &reply); err != nil {
		reply.Err = err.Error()
	}
	return reply
}

// Expect makes a request that has to end with the error want, or without one for "".
func (p Process) Expect(t *testing.T, want string, r peer.Request) fencelock.Token {
	t.Helper()
	reply := p.Call(r)
	require.Equal(t, want, reply.Err, "%s: %+v", p.Name, r)
	return reply.Token
}

// Do makes a request that has to succeed.
func (p Process) Do(t *testing.T, op peer.Op, name string, token fencelock.Token) fencelock.Token {
	t.Helper()
	return p.Expect(t, "", peer.Request{Op: op, Name: name, Token: token})
}

// Refuses makes a request to the fence that has to fail.
func (p Process) Refuses(t *testing.T, op peer.Op, name string, token fencelock.Token) {
	t.Helper()
	p.Expect(t, peer.Stale, peer.Request{Op: op, Name: name, Token: token})
}

// LockOnce acquires and releases a lock, and returns its token.
func (p Process) LockOnce(t *testing.T, name string) fencelock.Token {
	t.Helper()
	token := p.Do(t, peer.Acquire, name, 0)
	p.Do(t, peer.Release, name, token)
	return token
}
