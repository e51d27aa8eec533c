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
var slowest = []string{
	"mongo", "pg", "mysql", "zk", "redis", "etcd", "redlock", "kube", "cmd/fencelock",
	"pg/pgsql", "internal/test/testserver", "jobtest", "schedule",
}

// selection chooses packages by the folders that they are in or below. Its zero value chooses all.
type selection struct{ only, except []string }

func (s selection) has(dir string) bool {
	contains := func(folder string) bool { return strings.HasPrefix(filepath.ToSlash(dir)+"/", folder+"/") }
	return (len(s.only) == 0 || slices.ContainsFunc(s.only, contains)) && !slices.ContainsFunc(s.except, contains)
}

// run builds and tests the selected packages of modules, and reports whether all of them passed.
func run(out io.Writer, modules []string, selected selection, flags []string, jobs int) bool {
	report := startReport(out)
	var dirs []string
	for _, module := range modules {
		done := report.begin("building " + module)
		tested, err := build(module, selected, slices.Contains(flags, "-race"))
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

// build compiles the selected packages of a module and their tests into the build cache. It returns
// the directories of those that have tests.
func build(module string, selected selection, race bool) (dirs []string, err error) {
	list := func(args ...string) (string, error) {
		cmd := exec.Command("go", append([]string{"list"}, args...)...)
		var stderr strings.Builder
		cmd.Dir, cmd.Stderr = module, &stderr
		stdout, listErr := cmd.Output()
		if listErr != nil {
			return "", fmt.Errorf("%w\n%s", listErr, &stderr)
		}
		return string(stdout), nil
	}
	all, err := list("-f", "{{len .TestGoFiles}}{{len .XTestGoFiles}} {{.Dir}}", "./...")
	if err != nil {
		return nil, err
	}
	top, err := filepath.Abs(module)
	if err != nil {
		return nil, err
	}
	var packages []string
	for line := range strings.Lines(all) {
		testFiles, path, _ := strings.Cut(strings.TrimSpace(line), " ")
		if dir := filepath.Join(module, strings.TrimPrefix(path, top)); selected.has(dir) {
			packages = append(packages, path)
			if testFiles != "00" {
				dirs = append(dirs, dir)
			}
		}
	}
	if len(packages) > 0 {
		_, err = list(append([]string{"-test", "-deps", "-export", fmt.Sprintf("-race=%t", race && len(dirs) > 0)}, packages...)...)
	}
	return dirs, err
}
