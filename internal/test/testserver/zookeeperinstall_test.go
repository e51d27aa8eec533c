package testserver

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestZooKeeperIsFoundInEachLayout(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	at := func(path string) string { return filepath.Join(root, path) }
	const keg = "brew/Cellar/zookeeper/3.9.2"
	for _, file := range []string{
		"usr/bin/java", "jdk/bin/java", "debian/zookeeper.jar", "debian/slf4j-simple.jar",
		"apache/bin/zkServer.sh", "apache/lib/zookeeper-3.9.2.jar",
		keg + "/bin/zkServer", keg + "/lib/libzookeeper_mt.a", keg + "/libexec/lib/zookeeper-3.9.2.jar",
		"brew/bin/brew", "brew/opt/openjdk/bin/java",
	} {
		require.NoError(t, os.MkdirAll(filepath.Dir(at(file)), 0o700))
		require.NoError(t, os.WriteFile(at(file), nil, 0o700))
	}
	require.NoError(t, os.Symlink(at(keg+"/bin/zkServer"), at("brew/bin/zkServer")))
	require.NoError(t, os.Symlink(at(keg), at("brew/opt/zookeeper")))

	java := at("usr/bin")
	apache := zooInstall{java: at("usr/bin/java"), classPath: at("apache/lib/*")}
	brewed := zooInstall{java: at("brew/opt/openjdk/bin/java"), classPath: at(keg + "/libexec/lib/*")}
	for name, c := range map[string]struct {
		path, home, javaHome, debian string
		want                         zooInstall
		missing                      string
	}{
		"tarball in PATH":      {path: java + ":" + at("apache/bin"), debian: "debian", want: apache},
		"tarball by variable":  {path: java + ":" + at("brew/bin"), home: at("apache"), want: apache},
		"Homebrew in PATH":     {path: java + ":" + at("brew/bin"), want: brewed},
		"Homebrew by variable": {home: at("brew/opt/zookeeper"), want: brewed},
		"JAVA_HOME":            {path: java, home: at("apache"), javaHome: at("jdk"), want: zooInstall{java: at("jdk/bin/java"), classPath: apache.classPath}},
		"Debian":               {path: java, debian: "debian", want: zooInstall{java: apache.java, classPath: at("debian/zookeeper.jar") + ":" + at("debian/slf4j-simple.jar")}},
		"no Java":              {debian: "debian", missing: "java is neither"},
		"no ZooKeeper":         {path: java, missing: "neither in PATH nor in " + root},
		"wrong variable":       {path: java, home: at("jdk"), debian: "debian", missing: "has no zookeeper*.jar"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("PATH", c.path)
			t.Setenv("JAVA_HOME", c.javaHome)
			t.Setenv(ZooKeeperHomeEnv, c.home)
			got, findErr := findZooKeeper(at(c.debian))
			if c.missing != "" {
				require.ErrorContains(t, findErr, c.missing)
				return
			}
			require.NoError(t, findErr)
			require.Equal(t, c.want, got)
		})
	}
}
