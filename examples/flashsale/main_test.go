package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// asService is the variable that turns the test binary into the service.
const asService = "FLASHSALE_TEST_SERVICE"

func TestMain(m *testing.M) {
	if os.Getenv(asService) != "" {
		main()
		return
	}
	testserver.Main(m)
}

func command(t *testing.T, variable string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-listen", "127.0.0.1:0")
	cmd.Args = append(cmd.Args, args...)
	cmd.Env = append(os.Environ(), asService+"=1", "DATABASE_URL=", "MYSQL_DSN=", variable)
	return cmd
}

// process is a running copy of the service.
type process struct {
	*exec.Cmd
	addr string
}

func startProcess(t *testing.T, d database, host string) process {
	p := process{Cmd: command(t, d.variable+"="+d.Via(host), "-sale", fmt.Sprint(theSale))}
	p.Stderr = os.Stderr
	out, err := p.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, p.Start())
	t.Cleanup(func() { _ = p.Wait() })
	_, err = fmt.Fscanf(out, "listening on %s\n", &p.addr)
	require.NoError(t, err)
	return p
}

const noAnswer = "no answer"

// post returns the status and the body of the answer. It asks again after 503, as a client must.
func (p process) post(customer string) (answer string) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for range 10 {
		response, err := client.Post("http://"+p.addr+"/coupons/"+customer, "", nil)
		if err != nil {
			return noAnswer
		}
		body, _ := io.ReadAll(response.Body)
		_ = response.Body.Close()
		answer = fmt.Sprint(response.StatusCode, " ", strings.TrimSpace(string(body)))
		if response.StatusCode != http.StatusServiceUnavailable {
			break
		}
	}
	return answer
}

func TestTwoProcessesGiveACustomerOneCoupon(t *testing.T) {
	onBothDatabases(t, func(t *testing.T, d database) {
		d.Exec("UPDATE sales SET stock = 2")
		a, b := startProcess(t, d, d.Addr()), startProcess(t, d, d.Addr())
		retry := make(chan string, 1)
		go func() { retry <- b.post("042") }()
		require.Equal(t, "200 1", a.post("42"))
		require.Equal(t, "200 1", <-retry)
		for _, bad := range []string{"x", "1.5", "9223372036854775808"} {
			require.Equal(t, "400 the customer must be a number", a.post(bad))
		}
		require.Equal(t, "200 2", b.post("43"))
		require.Equal(t, "410 sold out", a.post("44"))
		require.Equal(t, "200 2", a.post("43"))
	})
}

func TestAfterSIGTERMEachBuyerWhoHasACouponGetsAnAnswer(t *testing.T) {
	onBothDatabases(t, func(t *testing.T, d database) {
		proxy := testserver.NewProxy(t, d.Addr())
		proxy.Delay(testserver.ToClient, 50*time.Millisecond, 0)
		p := startProcess(t, d, proxy.Addr())
		var (
			buyers sync.WaitGroup
			last   atomic.Int64
			mu     sync.Mutex
			told   = make(map[int64]string)
		)
		for range 50 {
			buyers.Go(func() {
				for answer := ""; answer != noAnswer; {
					customer := last.Add(1)
					answer = p.post(fmt.Sprint(customer))
					mu.Lock()
					told[customer] = answer
					mu.Unlock()
				}
			})
		}
		// The delay lets the signal arrive between a commit and its reply.
		committed := func() bool { return d.Strings("SELECT sold FROM sales")[0] != "0" }
		testlock.Eventually(t, committed, "a group commits")
		require.NoError(t, p.Process.Signal(syscall.SIGTERM))
		require.NoError(t, p.Wait())
		buyers.Wait()
		for customer, number := range d.coupons(t) {
			require.Equal(t, fmt.Sprint("200 ", number), told[customer])
		}
	})
}

func TestABadSetUpEndsTheProgramWithItsCause(t *testing.T) {
	for want, cmd := range map[string]*exec.Cmd{
		"set DATABASE_URL":        command(t, "DATABASE_URL="),
		"percent-encoded":         command(t, "DATABASE_URL=postgres://%"),
		"missing the slash":       command(t, "MYSQL_DSN=shop"),
		`unexpected argument "7"`: command(t, "DATABASE_URL=", "7"),
	} {
		out, err := cmd.CombinedOutput()
		require.Error(t, err)
		require.Contains(t, string(out), want)
	}
}
