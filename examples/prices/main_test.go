package main

import (
	"bufio"
	"io"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/examples/internal/storytest"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/pg"
)

func TestMain(m *testing.M) { storytest.MainOf(m, main) }

// Two machines wait for the next full minute. One copies the prices, and the other one leaves it to the first.
func TestOneMachineCopiesThePrices(t *testing.T) {
	if testing.Short() {
		t.Skip("takes up to a minute")
	}
	program := storytest.Build(t, "")
	database, redis := testserver.StartPostgres(t), testserver.StartRedis(t)
	reports := make(chan string)
	for range 2 {
		cmd := exec.CommandContext(t.Context(), program)
		cmd.Env = append(cmd.Environ(), "DATABASE_URL="+database.URL(), "REDIS_ADDR="+redis.Addr())
		stderr, err := cmd.StderrPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		go func() {
			report := ""
			lines := bufio.NewReader(stderr)
			for err := error(nil); err == nil && report == ""; {
				var line string
				line, err = lines.ReadString('\n')
				for _, says := range []string{"copied the prices", "another machine does it"} {
					if strings.Contains(line, says) {
						report = says
					}
				}
			}
			_ = cmd.Process.Signal(syscall.SIGTERM)
			rest, _ := io.ReadAll(lines)
			if err := cmd.Wait(); err != nil {
				report += ": " + err.Error() + string(rest)
			}
			reports <- report
		}()
	}
	require.ElementsMatch(t, []string{"copied the prices", "another machine does it"}, []string{<-reports, <-reports})
	require.Equal(t, []string{"mug"}, database.Strings("SELECT product FROM prices"))
}

func TestMachinesMayStartAtTheSameMoment(t *testing.T) {
	database := testserver.StartPostgres(t)
	db, err := pgxpool.New(t.Context(), database.URL())
	require.NoError(t, err)
	defer db.Close()
	require.NoError(t, pg.Migrate(t.Context(), db))
	for range 20 {
		var machines sync.WaitGroup
		for range 4 {
			machines.Go(func() { assert.NoError(t, createTable(t.Context(), db)) })
		}
		machines.Wait()
		database.Exec("DROP TABLE prices")
	}
}
