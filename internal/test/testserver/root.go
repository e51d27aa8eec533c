package testserver

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
)

// startDir is the folder of the package under test. A test may leave it later.
var startDir, _ = os.Getwd()

// moduleRoot returns the folder of the root module, in a clone or in the module cache.
func moduleRoot() (string, error) {
	if _, file, _, _ := runtime.Caller(0); filepath.IsAbs(file) {
		return rootAbove(filepath.Dir(file))
	}
	return rootAbove(startDir) // -trimpath has removed the paths of the sources
}

// rootAbove does not look for go.mod, because each nested module has one, too.
func rootAbove(start string) (string, error) {
	for dir := start; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "internal", "test", "testserver", "root.go")); err == nil {
			return dir, nil
		}
	}
	return "", fmt.Errorf("%q is outside fencelock's sources; run the test without -trimpath", start)
}
