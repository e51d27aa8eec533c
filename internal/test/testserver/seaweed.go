package testserver

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
)

// S3Key is both the access key and the secret of a SeaweedFS or a MinIO.
const S3Key = "fencelock"

// SeaweedFS is an S3 server.
type SeaweedFS struct {
	*Process
	addr   string
	master string
}

// SharedSeaweedFS returns the S3 server that all tests of this binary share. Use a bucket or a
// prefix of your own.
func SharedSeaweedFS(tb testing.TB) *SeaweedFS {
	tb.Helper()
	path := Binary(tb, "run scripts/conda weed, and add .cache/bin to PATH", "weed")
	s := share(tb, func(dir string) (*SeaweedFS, error) { return startSeaweedFS(path, dir) })
	return &SeaweedFS{s.lend(tb, "a proxy"), s.addr, s.master}
}

// StartOldSeaweedFS starts SeaweedFS 4.09, whose conditional writes are not atomic.
func StartOldSeaweedFS(tb testing.TB) *SeaweedFS {
	tb.Helper()
	s, err := startSeaweedFS(Binary(tb, "run scripts/conda weed-4.09, and add .cache/bin to PATH", "weed-4.09"), tempDir(tb))
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	s.endWith(tb)
	return s
}

// Addr returns host:port of the S3 interface, which speaks plain HTTP.
func (s *SeaweedFS) Addr() string { return s.addr }

func startSeaweedFS(path, dir string) (*SeaweedFS, error) {
	users := fmt.Sprintf(`{"identities": [{"name": %[1]q, "credentials": [{"accessKey": %[1]q, "secretKey": %[1]q}],
		"actions": ["Admin", "Read", "Write", "List"]}]}`, S3Key)
	if err := os.WriteFile(filepath.Join(dir, "s3.json"), []byte(users), 0o600); err != nil {
		return nil, err
	}
	// Without -ip it would listen on the machine's outer address.
	args := []string{
		"-logdir=" + dir,
		"server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
		"-s3", "-s3.port.iceberg=0", "-s3.config=s3.json", "-filer.localSocket=" + dir + "/f.sock", "-s3.localSocket=" + dir + "/s.sock",
		"-master.volumeSizeLimitMB=64", "-volume.max=500", "-volume.preStopSeconds=0",
	}
	s := new(SeaweedFS)
	for _, flag := range []string{
		"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc", "s3.port.grpc", "s3.port",
	} {
		port, err := nextPort()
		if err != nil {
			return nil, err
		}
		args = append(args, fmt.Sprintf("-%s=%d", flag, port))
		switch flag {
		case "master.port":
			s.master = loopback(port)
		case "s3.port":
			s.addr = loopback(port)
		}
	}
	var err error
	s.Process, err = start(Command{Path: path, Args: args, Dir: dir, Ready: s.ready})
	return s, err
}

// ready also waits until the master creates volumes, which each new bucket needs. In its first 15
// seconds, it stops after each one, and writes fail meanwhile.
func (s *SeaweedFS) ready(int) error {
	client := http.Client{Timeout: startTime, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, url := range []string{"http://" + s.addr + "/healthz", "http://" + s.master + "/vol/grow?count=2"} {
		resp, err := client.Get(url)
		if err != nil {
			return err
		}
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", url, resp.Status)
		}
	}
	return nil
}
