package testrepo

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

const module = "github.com/fencelock/fencelock"

// client describes the client library that a backend imports.
type client struct {
	module string
	brings []string // the modules that it depends on

	buildsOn []string // the other entries of backends that the backend may import
}

var goRedis = client{
	module: "github.com/redis/go-redis/v9",
	brings: []string{"github.com/cespare/xxhash/v2", "go.uber.org/atomic", "golang.org/x/sys"},
}

// backends lists the client that each backend imports, if any. A program that imports one backend
// must not depend on the client of another.
var backends = map[string]client{
	"mem":      {},
	"cas":      {},
	"kube":     {}, // it takes an *http.Client
	"redis":    goRedis,
	"redlock":  goRedis,
	"pg/pgsql": {}, // it uses database/sql, and the caller imports the driver
	"mysql":    {}, // it uses database/sql, and the caller imports the driver
	"pg": {
		module: "github.com/jackc/pgx/v5",
		brings: []string{
			"github.com/jackc/pgpassfile", "github.com/jackc/pgservicefile", "github.com/jackc/puddle/v2",
			"golang.org/x/sync", "golang.org/x/text",
		},
		buildsOn: []string{"sqldial"},
	},
	"mysql/mysqldsn": {
		module:   "github.com/go-sql-driver/mysql",
		brings:   []string{"filippo.io/edwards25519"},
		buildsOn: []string{"mysql", "sqldial"},
	},
	"etcd": {
		module: "go.etcd.io/etcd/client/v3",
		brings: []string{
			"github.com/coreos/go-semver", "github.com/coreos/go-systemd/v22", "github.com/golang/protobuf",
			"github.com/grpc-ecosystem/grpc-gateway/v2",
			"go.etcd.io/etcd/api/v3", "go.etcd.io/etcd/client/pkg/v3", "go.uber.org/atomic", "go.uber.org/multierr", "go.uber.org/zap",
			"golang.org/x/net", "golang.org/x/sys", "golang.org/x/text", "google.golang.org/genproto/googleapis/api",
			"google.golang.org/genproto/googleapis/rpc", "google.golang.org/grpc", "google.golang.org/protobuf",
		},
	},
	"zk": {module: "github.com/go-zookeeper/zk"},

	"sqldial": {}, // no backend, but it has the same rules
}

// notBackends lists the other packages that users can import. Apart from fencelock itself, they import
// only the standard library.
var notBackends = []string{"elect", "file", "groupcommit", "jobtest", "locktest", "schedule", "semaphore", "slogobserver"}

// listed is a package as go list describes it.
type listed struct {
	ImportPath string
	Standard   bool
	Module     *struct{ Path string }
	Deps       []string
	GoFiles    []string
	EmbedFiles []string
}

// within returns the path of a package of this module, relative to the root: "." for the root
// itself, and "" for a package of another module.
func (p listed) within() string {
	switch rest, ours := strings.CutPrefix(p.ImportPath, module+"/"); {
	case ours:
		return rest
	case p.ImportPath == module:
		return "."
	}
	return ""
}

// list returns the packages of this module and everything they depend on, without tests, by import
// path.
func list(t *testing.T) map[string]listed {
	t.Helper()
	enterRoot(t)
	packages, err := listOnce()
	if err != nil {
		t.Fatal(err)
	}
	return packages
}

var listOnce = sync.OnceValues(func() (map[string]listed, error) {
	// go test caches the result of this test until a directory changes that the test itself has
	// read. It does not notice which files go list reads, so read all directories here.
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != "." && strings.HasPrefix(d.Name(), ".") {
			return filepath.SkipDir
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	cmd := exec.Command("go", "list", "-deps",
		"-json=ImportPath,Standard,Module,Deps,GoFiles,EmbedFiles", "./...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w\n%s", err, &stderr)
	}
	packages := map[string]listed{}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listed
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return packages, nil
		} else if err != nil {
			return nil, err
		}
		packages[p.ImportPath] = p
	}
})

// dependencies returns the packages of this module, and the other modules, that a package depends
// on.
func dependencies(t *testing.T, packages map[string]listed, path string) (own, modules []string) {
	t.Helper()
	p, ok := packages[path]
	if !ok {
		t.Fatalf("there is no package %s", path)
	}
	for _, d := range p.Deps {
		switch dep := packages[d]; {
		case dep.within() != "":
			own = append(own, dep.within())
		case !dep.Standard && dep.Module != nil && !slices.Contains(modules, dep.Module.Path):
			modules = append(modules, dep.Module.Path)
		}
	}
	return own, modules
}

// without returns the elements of got that are not in allowed.
func without(got []string, allowed ...string) []string {
	return slices.DeleteFunc(slices.Clone(got), func(s string) bool { return slices.Contains(allowed, s) })
}

// Dependencies point downwards. The packages below the backends import only the standard library
// and the packages of this module that are listed here.
func TestSharedPackagesImportOnlyTheStandardLibrary(t *testing.T) {
	packages := list(t)
	expected := map[string][]string{
		module:                        {"internal/option"},
		module + "/internal/backoff":  {},
		module + "/internal/option":   {},
		module + "/internal/keylimit": {},
		module + "/internal/netfs":    {},
		module + "/internal/claim":    {".", "internal/option"},
		module + "/internal/checkup":  {".", "internal/option"},
		module + "/internal/lease":    {".", "internal/backoff", "internal/option", "internal/checkup"},
		module + "/internal/pgstore":  {".", "internal/backoff", "internal/option", "internal/checkup", "internal/claim", "internal/keylimit", "internal/lease", "internal/sqlkit", "internal/sqllease"},
		module + "/internal/session":  {".", "internal/backoff", "internal/option", "internal/checkup", "internal/lease"},
		module + "/internal/sqlkit":   {".", "internal/backoff", "internal/option", "internal/checkup", "internal/claim", "internal/keylimit", "internal/lease"},
		module + "/internal/sqllease": {".", "internal/backoff", "internal/option", "internal/checkup", "internal/claim", "internal/keylimit", "internal/lease", "internal/sqlkit"},
	}
	for _, name := range notBackends {
		expected[module+"/"+name] = []string{".", "internal/backoff", "internal/option"}
	}
	expected[module+"/file"] = append(expected[module+"/file"], "internal/netfs")
	expected[module+"/groupcommit"] = append([]string{"internal/sqlkit"}, expected[module+"/internal/sqlkit"]...)
	expected[module+"/jobtest"] = []string{".", "internal/backoff", "internal/option", "internal/checkup", "internal/lease", "mem"}
	for path, allowed := range expected {
		own, modules := dependencies(t, packages, path)
		if bad := without(own, allowed...); len(bad) > 0 {
			t.Errorf("%s must not import the packages %q of this module", path, bad)
		}
		if len(modules) > 0 {
			t.Errorf("%s may import only the standard library, not %q", path, modules)
		}
	}
}

func TestBackendsImportOnlyTheirOwnClient(t *testing.T) {
	packages := list(t)
	for name, client := range backends {
		own, modules := dependencies(t, packages, module+"/"+name)
		own = without(own, client.buildsOn...)
		for other := range backends {
			if other != "cas" && slices.Contains(own, other) { // cas is there to be built on
				t.Errorf("%s imports another backend: %s", name, other)
			}
		}
		if bad := without(own, ".", "cas", "internal/backoff", "internal/casrecord", "internal/option", "internal/checkup", "internal/claim", "internal/keylimit", "internal/lease", "internal/pgstore", "internal/redisnode", "internal/redismigrate", "internal/session", "internal/sqlkit", "internal/sqllease", "internal/zksession"); len(bad) > 0 {
			t.Errorf("%s must not import the packages %q of this module", name, bad)
		}
		if bad := without(modules, append(client.brings, client.module)...); len(bad) > 0 {
			t.Errorf("%s depends on other modules than its client: %q", name, bad)
		}
		if client.module != "" && !slices.Contains(modules, client.module) {
			t.Errorf("%s does not import its client %s, only %q", name, client.module, modules)
		}
	}
}

// The command may import all backends with their clients, and a command-line library without
// dependencies. No other package may import that library.
func TestDependenciesOfTheCommand(t *testing.T) {
	packages := list(t)
	allowed := []string{"github.com/urfave/cli/v3"}
	for _, c := range backends {
		allowed = append(append(allowed, c.module), c.brings...)
	}
	own, modules := dependencies(t, packages, module+"/cmd/fencelock")
	if bad := without(modules, allowed...); len(bad) > 0 {
		t.Errorf("cmd/fencelock depends on other modules: %q", bad)
	}
	if i := slices.IndexFunc(own, func(p string) bool { return strings.HasPrefix(p, "internal/test") || p == "locktest" }); i >= 0 {
		t.Errorf("cmd/fencelock must not import %s", own[i])
	}
	for _, p := range packages {
		if p.within() == "" || p.within() == "cmd/fencelock" {
			continue
		}
		if _, modules := dependencies(t, packages, p.ImportPath); slices.Contains(modules, "github.com/urfave/cli/v3") {
			t.Errorf("%s imports the command-line library", p.ImportPath)
		}
	}
}

// The support of our tests starts servers, and brings dependencies that no user should get.
func TestNoPublishedPackageImportsTheSupportOfTheTests(t *testing.T) {
	enterRoot(t)
	published, err := exec.Command("scripts/published").Output()
	require.NoError(t, err)
	require.NotEmpty(t, published)
	isSupport := func(path string) bool {
		return strings.HasPrefix(path, module) && strings.Contains(path, "/internal/test/")
	}
	for dir := range strings.FieldsSeq(string(published)) {
		const format = `{{.ImportPath}} {{join .Imports " "}}`
		out, err := exec.Command("go", "-C", dir, "list", "-e", "-f", format, "./...").Output()
		require.NoError(t, err, dir)
		for line := range strings.Lines(string(out)) {
			paths := strings.Fields(line)
			if i := slices.IndexFunc(paths, isSupport); i > 0 {
				t.Errorf("%s must not import %s", paths[0], paths[i])
			}
		}
	}
}

// The user of GORM chooses the driver.
func TestGormlockLinksNoDriver(t *testing.T) {
	enterRoot(t)
	const format = `{{with .Module}}{{.Path}}{{end}}`
	out, err := exec.Command("go", "-C", "gormlock", "list", "-deps", "-f", format, ".").Output()
	require.NoError(t, err)
	modules := strings.Fields(string(out))
	require.Contains(t, modules, "gorm.io/gorm")
	require.Empty(t, without(modules, module, module+"/gormlock",
		"gorm.io/gorm", "github.com/jinzhu/inflection", "github.com/jinzhu/now", "golang.org/x/text"))
}

// go install …@latest refuses a module whose go.mod has a replace or exclude directive.
func TestTheCommandCanBeInstalled(t *testing.T) {
	enterRoot(t)
	text, err := os.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) > 0 && (f[0] == "replace" || f[0] == "exclude") {
			t.Errorf("go.mod has %q", strings.TrimSpace(line))
		}
	}
	if _, ok := list(t)[module+"/cmd/fencelock"]; !ok {
		t.Error("cmd/fencelock is not in the root module")
	}
}

// A new public package must be added to backends or to notBackends.
func TestEveryBackendIsListed(t *testing.T) {
	for _, p := range list(t) {
		name := p.within()
		if name == "" || name == "." || slices.Contains(notBackends, name) || strings.HasPrefix(name, "internal/") || strings.HasPrefix(name, "cmd/") {
			continue
		}
		if _, ok := backends[name]; !ok {
			t.Errorf("the package %s is new: add it and its client to backends, or to notBackends", name)
		}
	}
}
