package compat

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/s3/internal/test/compat/peer"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func TestRecords(t *testing.T) {
	program := harness.Program{Root: "../../../..", Module: "s3", Open: peer.Open}
	harness.Records{Program: program, Kind: "s3", Locks: true, Empty: emptyBucket}.Run(t)
}

// object is a line of a dump.
type object struct{ Key, Content string }

func emptyBucket(t *testing.T, inFuture bool) harness.RecordStore {
	const bucket = "compat"
	data := s3mem.New()
	require.NoError(t, data.CreateBucket(bucket))
	fake := gofakes3.New(data, gofakes3.WithoutVersioning()).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if inFuture {
			harness.InFuture(w.Header())
		}
		fake.ServeHTTP(w, req)
	}))
	t.Cleanup(server.Close)
	return harness.RecordStore{
		Addrs: []string{server.URL, bucket},
		Dump: func() string {
			list, err := data.ListBucket(bucket, nil, gofakes3.ListBucketPage{})
			require.NoError(t, err)
			var all []object
			for _, entry := range list.Contents {
				o, failed := data.GetObject(bucket, entry.Key, nil)
				require.NoError(t, failed)
				content, failed := io.ReadAll(o.Contents)
				require.NoError(t, failed)
				all = append(all, object{entry.Key, string(content)})
			}
			return harness.ToLines(t, all)
		},
		Load: func(text string) {
			for _, o := range harness.FromLines[object](t, text) {
				meta := map[string]string{"Last-Modified": time.Now().UTC().Format(http.TimeFormat)}
				_, err := data.PutObject(bucket, o.Key, meta, strings.NewReader(o.Content), int64(len(o.Content)), nil)
				require.NoError(t, err)
			}
		},
	}
}
