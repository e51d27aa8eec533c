package backends

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/file"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/kube"
)

// openRecords opens file and kube.
func (b *backend) openRecords(c peer.Config) error {
	switch c.Kind {
	case "file":
		b.openFile(c.Addrs[0])
		return nil
	case "kube":
		return b.openKube(c.Addrs[0], c.Addrs[1])
	}
	return fmt.Errorf("unknown kind of Locker %q", c.Kind)
}

func (b *backend) openFile(dir string) {
	var fence file.Fence
	path := func(name string) string { return filepath.Join(dir, url.PathEscape(name)) }
	b.Fence = func(ctx context.Context, name string, t fencelock.Token, _ bool) error {
		return fence.Admit(ctx, path(name), t)
	}
	b.Write = func(ctx context.Context, r peer.Request) error {
		return fence.Replace(ctx, path(r.Name), r.Token, func(w io.Writer) error {
			_, err := io.WriteString(w, r.Value)
			return err
		})
	}
	b.Read = func(_ context.Context, name string) (string, error) {
		data, err := os.ReadFile(path(name))
		return string(data), err
	}
}

// openKube needs a host that asks for no credentials. The fenced data is in ConfigMaps.
func (b *backend) openKube(host, namespace string) error {
	client, path := &http.Client{Transport: new(http.Transport)}, "/api/v1/namespaces/"+namespace+"/configmaps"
	b.Closers = append(b.Closers, client.CloseIdleConnections)
	maps := configMaps{client, host + path}
	fence, err := kube.NewFence(client, host, path)
	if err != nil {
		return err
	}
	b.Fence = func(ctx context.Context, name string, t fencelock.Token, _ bool) error {
		o, failed := maps.getOrCreate(ctx, name)
		if failed != nil {
			return failed
		}
		return fence.Admit(ctx, o.GetName(), t)
	}
	b.Write = func(ctx context.Context, r peer.Request) error {
		o, failed := maps.getOrCreate(ctx, r.Name)
		if failed == nil {
			failed = kube.Stamp(o, r.Token)
		}
		if failed != nil {
			return failed
		}
		o.Data = map[string]string{"value": r.Value}
		return maps.send(ctx, http.MethodPut, "/"+o.GetName(), o)
	}
	b.Read = func(ctx context.Context, name string) (string, error) {
		o, failed := maps.getOrCreate(ctx, name)
		return o.Data["value"], failed
	}
	b.Locker, err = kube.New(client, host, namespace, b.opts...)
	return err
}

type configMap struct {
	Metadata struct {
		Name            string            `json:"name"`
		ResourceVersion string            `json:"resourceVersion,omitempty"`
		Annotations     map[string]string `json:"annotations,omitempty"`
	} `json:"metadata"`
	Data map[string]string `json:"data,omitempty"`
}

func (o *configMap) GetName() string                    { return o.Metadata.Name }
func (o *configMap) GetResourceVersion() string         { return o.Metadata.ResourceVersion }
func (o *configMap) GetAnnotations() map[string]string  { return o.Metadata.Annotations }
func (o *configMap) SetAnnotations(a map[string]string) { o.Metadata.Annotations = a }

type configMaps struct {
	client *http.Client
	url    string
}

var errNotFound = errors.New("not found")

func (c configMaps) getOrCreate(ctx context.Context, name string) (*configMap, error) {
	o := new(configMap)
	o.Metadata.Name = hex.EncodeToString([]byte(name))
	err := c.send(ctx, http.MethodGet, "/"+o.GetName(), o)
	if errors.Is(err, errNotFound) {
		err = c.send(ctx, http.MethodPost, "", o)
	}
	return o, err
}

// send reads the reply into o.
func (c configMaps) send(ctx context.Context, method, path string, o *configMap) error {
	var body bytes.Buffer
	if method != http.MethodGet {
		if err := json.NewEncoder(&body).Encode(o); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, &body)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := c.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return errNotFound
	case resp.StatusCode/100 != 2:
		return fmt.Errorf("%s %s: %s", method, req.URL, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(o)
}
