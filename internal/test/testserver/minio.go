package testserver

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"testing"
)

// MinIO is an S3 server with bucket policies and a key for encryption. The release that
// scripts/conda installs ignores If-Match on a missing object.
type MinIO struct {
	*Process
	addr string
}

// SharedMinIO returns the MinIO that all tests of this binary share. Use a bucket of your own.
func SharedMinIO(tb testing.TB) *MinIO {
	tb.Helper()
	path := Binary(tb, "run scripts/conda minio, and add .cache/bin to PATH", "minio")
	m := share(tb, func(dir string) (*MinIO, error) { return startMinIO(path, dir) })
	return &MinIO{m.lend(tb, "a proxy"), m.addr}
}

// Addr returns host:port. The server speaks plain HTTP.
func (m *MinIO) Addr() string { return m.addr }

func startMinIO(path, dir string) (m *MinIO, err error) {
	m = new(MinIO)
	m.Process, err = startOnPort(func(port int) (Command, error) {
		m.addr = loopback(port)
		return Command{
			Path: path, Dir: dir, Ready: m.ready,
			Args: []string{"server", "--address=" + m.addr, "--certs-dir=certs", "data"},
			Env: []string{
				"HOME=" + dir, "MINIO_ROOT_USER=" + S3Key, "MINIO_ROOT_PASSWORD=" + S3Key,
				"MINIO_KMS_SECRET_KEY=test:" + base64.StdEncoding.EncodeToString(make([]byte, 32)),
				"MINIO_BROWSER=off", "MINIO_UPDATE=off", // it would look for a newer release on the internet
			},
		}, nil
	})
	return m, err
}

func (m *MinIO) ready(int) error {
	client := http.Client{Timeout: startTime, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + m.addr + "/minio/health/cluster")
	if err != nil {
		return err
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("its health is %s", resp.Status)
	}
	return nil
}
