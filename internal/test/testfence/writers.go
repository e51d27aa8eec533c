// Package testfence has the tests that every fence must pass.
package testfence

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Data is a text behind a fence. Read returns "" before the first Write.
type Data interface {
	Admit(ctx context.Context, t fencelock.Token) error
	Read(ctx context.Context) (string, error)
	Write(ctx context.Context, t fencelock.Token, text string) error
}

const (
	workerName = "fenced-writer"
	writers    = 8
	idBits     = 10 // of a token; they make it unique
)

// RegisterWriter tells the processes of Run how to open the data. Call it in TestMain.
func RegisterWriter(open func(address string) (Data, error)) {
	testserver.RegisterWorker(workerName, func(args []string, in io.Reader, _ io.Writer) error {
		data, err := open(args[0])
		if err != nil {
			return err
		}
		log, err := os.OpenFile(args[1], os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			return err
		}
		defer func() { _ = log.Close() }()
		id, err := strconv.ParseInt(args[2], 10, 64)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(context.Background())
		go func() {
			defer cancel()
			_, _ = io.Copy(io.Discard, in)
		}()
		return write(ctx.Done(), data, id, log)
	})
}

// write appends one token after the other to the data, and logs the outcome of each update.
func write(stop <-chan struct{}, data Data, id int64, log io.Writer) error {
	for pause := time.Millisecond; ; {
		select {
		case <-stop:
			return nil
		case <-time.After(rand.N(pause)):
		}
		began := time.Now()
		t := fencelock.Token(began.UnixMicro()<<idBits | id%(1<<idBits))
		outcome := "confirmed"
		if err := appendToken(context.Background(), data, t); errors.Is(err, fencelock.ErrStale) {
			outcome = "refused"
		} else if err != nil {
			return err
		}
		if _, err := fmt.Fprintln(log, outcome, t); err != nil {
			return err
		}
		// At any speed of the machine, some updates overlap and some do not.
		pause = min(2*writers*time.Since(began)+1, time.Second)
	}
}

func appendToken(ctx context.Context, data Data, t fencelock.Token) error {
	if err := data.Admit(ctx, t); err != nil {
		return err
	}
	text, err := data.Read(ctx)
	if err != nil {
		return err
	}
	return data.Write(ctx, t, text+t.String()+"\n")
}

// goal counts the updates and the kills that Run waits for.
type goal struct{ confirmed, refused, killed int }

// Run lets eight processes read, change and write the data at address, and stops and kills them at
// random. It goes on until n updates were confirmed, n/10 were refused and n/10 processes were
// killed. Then every confirmed update must be in the data, in the order of the tokens.
func Run(t *testing.T, data Data, address string, n int) {
	t.Helper()
	logPath := filepath.Join(t.TempDir(), "log")
	require.NoError(t, os.WriteFile(logPath, nil, 0o666))
	logged := func(outcome string) (tokens []string) {
		text, err := os.ReadFile(logPath)
		require.NoError(t, err)
		for line := range strings.Lines(string(text)) {
			if token, ok := strings.CutPrefix(line, outcome+" "); ok {
				tokens = append(tokens, strings.TrimSpace(token))
			}
		}
		return tokens
	}
	started := 0
	start := func() *testserver.Worker {
		started++
		return testserver.StartWorker(t, workerName, address, logPath, strconv.Itoa(started))
	}
	var crew [writers]*testserver.Worker
	var paused [writers]bool
	for i := range crew {
		crew[i] = start()
	}

	// Only what is still missing counts as progress, or a fence that refuses nothing would keep the
	// run going forever.
	missing := func() goal {
		log, err := os.ReadFile(logPath)
		require.NoError(t, err)
		return goal{
			confirmed: max(0, n-bytes.Count(log, []byte("confirmed"))),
			refused:   max(0, n/10-bytes.Count(log, []byte("refused"))),
			killed:    max(0, n/10-(started-writers)),
		}
	}
	last, lastProgress := missing(), time.Now()
	for left := last; left != (goal{}); left = missing() {
		if left != last {
			last, lastProgress = left, time.Now()
		}
		require.Less(t, time.Since(lastProgress), 2*time.Minute, "the writers make no progress; missing: %+v", left)
		time.Sleep(rand.N(20 * time.Millisecond))
		i := rand.N(writers)
		require.True(t, crew[i].Alive(), "a writer has failed:\n%s", crew[i].Log())
		switch {
		case paused[i]:
			crew[i].Resume()
			paused[i] = false
		case rand.N(8) == 0:
			crew[i].Kill()
			crew[i] = start()
		default:
			crew[i].Pause()
			paused[i] = true
		}
	}
	for _, w := range crew {
		w.Resume()
	}
	for _, w := range crew {
		w.Wait()
	}

	text, err := data.Read(t.Context())
	require.NoError(t, err)
	stored, confirmed := strings.Fields(text), logged("confirmed")
	require.Subset(t, stored, confirmed, "a confirmed update was lost")
	require.IsIncreasing(t, stored) // all have the same number of digits
	t.Logf("%d updates confirmed, %d refused, %d writers killed", len(confirmed), len(logged("refused")), started-writers)
}
