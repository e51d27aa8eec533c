package testserver

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// ZooKeeperHomeEnv is the environment variable with the directory of the ZooKeeper that the tests
// are to start: an unpacked Apache tarball, or what "brew --prefix zookeeper" prints.
const ZooKeeperHomeEnv = "FENCELOCK_TEST_ZOOKEEPER"

// zooInstall says how to run ZooKeeper. We start the JVM ourselves, because zkServer.sh would add
// its own flags and configuration.
type zooInstall struct {
	java, classPath string
	flags           []string // of the JVM
}

// installedZooKeeper reports a missing ZooKeeper through Missing.
func installedZooKeeper(tb testing.TB) zooInstall {
	tb.Helper()
	install, err := findZooKeeper("/usr/share/java")
	if err != nil {
		Missing(tb, "no ZooKeeper: %v; install it and Java (apt-get install libzookeeper-java libslf4j-java "+
			"default-jre-headless, or brew install zookeeper), or set %s to an unpacked Apache tarball", err, ZooKeeperHomeEnv)
	}
	if archive, noArchive := classArchive(install); noArchive == nil {
		install.flags = []string{"-XX:SharedArchiveFile=" + archive}
	}
	return install
}

var archiving struct {
	sync.Mutex
	err error // of the last attempt, which is not repeated
}

// classArchive returns a file with the parsed classes of a server, which halves the CPU time of a
// start. It is made once a machine, by Java 13 or later. A JVM ignores an archive that does not fit.
func classArchive(install zooInstall) (archive string, err error) {
	archiving.Lock()
	defer archiving.Unlock()
	if archiving.err != nil {
		return "", archiving.err
	}
	key := install.java + install.classPath
	for _, path := range append(filepath.SplitList(install.classPath), install.java) {
		if info, statErr := os.Stat(strings.TrimSuffix(path, "*")); statErr == nil {
			key += info.ModTime().String()
		}
	}
	archive, archiving.err = cached("zookeeper-classes", key, func(path string) error {
		z, startErr := newZooKeeper(install, filepath.Dir(path), []string{"-XX:ArchiveClassesAtExit=" + path})
		if startErr != nil {
			return startErr
		}
		defer z.end()
		if syscall.Kill(z.PID(), syscall.SIGTERM) != nil || !z.exited(startTime) {
			return errors.New("the JVM does not exit")
		}
		return nil
	})
	return archive, archiving.err
}

// findZooKeeper looks at ZooKeeperHomeEnv, then for the start script in PATH, and then for Debian's
// jars in debianDir.
func findZooKeeper(debianDir string) (zooInstall, error) {
	if home := os.Getenv(ZooKeeperHomeEnv); home != "" {
		return zooKeeperAt(home)
	}
	for _, name := range []string{"zkServer.sh", "zkServer"} {
		script, err := exec.LookPath(name)
		if err == nil {
			script, err = filepath.EvalSymlinks(script)
		}
		if err != nil {
			continue
		}
		if install, notThere := zooKeeperAt(filepath.Dir(filepath.Dir(script))); notThere == nil {
			return install, nil
		}
	}
	// The manifest of the first jar names the others that it needs.
	server, logger := filepath.Join(debianDir, "zookeeper.jar"), filepath.Join(debianDir, "slf4j-simple.jar")
	if !exists(server) || !exists(logger) {
		return zooInstall{}, fmt.Errorf("it is neither in PATH nor in %s", debianDir)
	}
	return withJava(server + string(filepath.ListSeparator) + logger)
}

// zooKeeperAt knows the layout of the Apache tarball, and that of Homebrew, which keeps the tarball
// in libexec.
func zooKeeperAt(home string) (zooInstall, error) {
	home, err := filepath.Abs(home)
	if err == nil {
		home, err = filepath.EvalSymlinks(home)
	}
	if err != nil {
		return zooInstall{}, err
	}
	for _, lib := range []string{filepath.Join(home, "lib"), filepath.Join(home, "libexec", "lib")} {
		if jars, _ := filepath.Glob(filepath.Join(lib, "zookeeper*.jar")); len(jars) > 0 {
			// Homebrew keeps its Java out of PATH, where macOS has a stub that only prints advice.
			brewed := filepath.Join(home, "../../../opt/openjdk/bin/java")
			return withJava(filepath.Join(lib, "*"), brewed)
		}
	}
	return zooInstall{}, fmt.Errorf("%s has no zookeeper*.jar in lib or libexec/lib", home)
}

// withJava looks for Java in JAVA_HOME, then among the candidates, and then in PATH.
func withJava(classPath string, candidates ...string) (zooInstall, error) {
	if home := os.Getenv("JAVA_HOME"); home != "" {
		candidates = append([]string{filepath.Join(home, "bin", "java")}, candidates...)
	}
	for _, name := range append(candidates, "java") {
		if java, err := exec.LookPath(name); err == nil {
			return zooInstall{java: java, classPath: classPath}, nil
		}
	}
	return zooInstall{}, errors.New("java is neither in PATH nor in JAVA_HOME")
}
