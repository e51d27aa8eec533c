package s3_test

import (
	"net/http"
	"os/exec"
	"sync/atomic"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/s3"
)

// It does not run in parallel. With the race detector, the SDK and the server in this process need
// so much processor time that other tests would make the suite miss its deadlines.
func TestConformance(t *testing.T) { conform(t, fakeBucket(t)) }

// It does not run in parallel, because this server needs all processors to keep up with the suite.
func TestConformanceOnSeaweedFS(t *testing.T) { conform(t, seaweedBucket(t)) }

func conform(t *testing.T, b bucket) {
	var requests atomic.Int64
	open := func(t testing.TB, addr, name string, opts []fencelock.Option) locktest.Locker {
		server := newTransport(t)
		l, err := s3.New(newClient(addr, testcas.RoundTripper(func(req *http.Request) (*http.Response, error) {
			requests.Add(1)
			return server.RoundTrip(req)
		})), name, dir, opts...)
		require.NoError(t, err)
		return l
	}
	locktest.Run(t, locktest.Backend{
		New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return open(t, b.addr, b.name, opts) },
		Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
			via := testserver.Link{Proxy: testserver.NewProxy(t, b.addr)}
			return open(t, via.Addr(), b.name, opts), via
		},
		Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			p := testserver.NewProxy(t, b.addr)
			p.Cut()
			return open(t, p.Addr(), b.name, opts)
		},
		Broken: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			denied := testcas.RoundTripper(func(req *http.Request) (*http.Response, error) {
				return refuse(req, http.StatusForbidden, "AccessDenied")
			})
			l, err := s3.New(newClient(b.addr, denied), b.name, dir, opts...)
			require.NoError(t, err)
			return l
		},
		Delete: func(_ testing.TB, name string) { b.delete(dir + "locks/" + cas.SafeName("fencelock/"+name)) },
		Residue: func(t testing.TB) (held []string) {
			for _, key := range b.keys(dir + "locks/") {
				out, err := b.admin.GetObject(t.Context(), &awss3.GetObjectInput{Bucket: &b.name, Key: &key})
				require.NoError(t, err)
				if record := readAll(b.t, out.Body); testcas.IsResidue(record, *out.LastModified) {
					held = append(held, key+" "+record)
				}
			}
			return held
		},
		Commands: func(testing.TB) int { return int(requests.Load()) },
		Worker:   func(testing.TB) *exec.Cmd { return locktest.Self(bucketEnv + "=" + b.addr + "/" + b.name) },
		TTL:      3 * time.Second,
		Unfair:   true,
		Features: locktest.MinHold | locktest.Holder,
		Scope:    testcas.Scope(),
	})
}

func TestTorture(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	onEachServer(t, func(t *testing.T, b bucket) {
		testcas.Torture(t, time.Second, 60, func(n *testcas.Network, opts ...fencelock.Option) (*cas.Locker, error) {
			return s3.New(newClient(b.addr, n.Transport(newTransport(t))), b.name, dir, opts...)
		})
	})
}
