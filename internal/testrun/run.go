package main

import (
	"cmp"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// slowest lists the packages that start first, so that none of them runs alone at the end.
var slowest = []string{"pg", "mysql", "zk", "redis", "etcd", "redlock", "kube", "cmd/fencelock"}

// run builds and tests the packages of modules, and reports whether all of them passed.
func run(out io.Writer, modules, flags []string, jobs int) bool {
	report := startReport(out)
	var dirs []string
	for _, module := range modules {
		done := report.begin("building " + module)
		tested, err := build(module, slices.Contains(flags, "-race"))
		done()
		if err != nil {
			report.failure("building "+module, err.Error())
		}
		dirs = append(dirs, tested...)
	}
	slices.SortStableFunc(dirs, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })

	slots := make(chan struct{}, jobs)
	var running sync.WaitGroup
	for _, dir := range dirs {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			defer report.begin(dir)()
			// Without a package argument, go test shows the output of tests that pass, too.
			cmd := exec.Command("go", append([]string{"test"}, flags...)...)
			cmd.Dir = dir
			began := time.Now()
			output, err := cmd.CombinedOutput()
			report.result(dir, time.Since(began), string(output), err)
		})
	}
	running.Wait()
	return report.end()
}

func rank(dir string) int {
	if i := slices.Index(slowest, filepath.ToSlash(dir)); i >= 0 {
		return i
	}
	return len(slowest)
}

// build compiles a module and its tests into the build cache. It returns the directories of the
// packages that have tests.
func build(module string, race bool) (dirs []string, err error) {
	list := func(args ...string) (string, error) {
		cmd := exec.Command("go", slices.Concat([]string{"list"}, args, []string{"./..."})...)
		var stderr strings.Builder
		cmd.Dir, cmd.Stderr = module, &stderr
		stdout, listErr := cmd.Output()
		if listErr != nil {
			return "", fmt.Errorf("%w\n%s", listErr, &stderr)
		}
		return string(stdout), nil
	}
	tested, err := list("-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}")
	if err != nil {
		return nil, err
	}
	top, err := filepath.Abs(module)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(tested) {
		dirs = append(dirs, filepath.Join(module, strings.TrimPrefix(strings.TrimSpace(line), top)))
	}
	_, err = list("-test", "-deps", "-export", fmt.Sprintf("-race=%t", race && len(dirs) > 0))
	return dirs, err
}
