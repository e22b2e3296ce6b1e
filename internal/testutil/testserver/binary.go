package testserver

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// This file provides the carillon binary to tests that run it as a process.
//
// make test builds the binary once for all packages and passes its absolute path in CARILLON_TEST_BINARY. Without that variable, the first
// test that needs the binary builds it in a temporary directory, which the package's TestMain must remove:
//
//	func TestMain(m *testing.M) {
//		defer RemoveBinaries()
//		m.Run()
//	}
//
// Parallel tests may share a binary.

const prebuiltEnv = "CARILLON_TEST_BINARY"

var (
	// packageDir is read before a test can change the working directory.
	packageDir, errPackageDir = os.Getwd()
	// buildDirs has the temporary directories as its keys.
	buildDirs sync.Map
	standard  = lazy(prebuiltOrBuild)
)

// Binary returns the absolute path of the carillon binary.
func Binary(t testing.TB) string {
	t.Helper()
	return standard(t)
}

// BinaryVariant returns a function like [Binary] for a binary with the given linker flags. Its first call builds the binary.
func BinaryVariant(ldflags string) func(testing.TB) string {
	return lazy(func(root string) (string, error) { return build(root, ldflags) })
}

// RemoveBinaries deletes the binaries that this process has built. Call it after all tests have ended.
func RemoveBinaries() {
	for dir := range buildDirs.Range {
		_ = os.RemoveAll(dir.(string))
	}
}

// lazy returns a function that calls provide once, with the module's root directory, and fails every calling test if that failed.
func lazy(provide func(root string) (string, error)) func(testing.TB) string {
	once := sync.OnceValues(func() (string, error) {
		root, err := moduleRoot()
		if err != nil {
			return "", err
		}
		dependOnSources(root)
		return provide(root)
	})
	return func(t testing.TB) string {
		t.Helper()
		path, err := once()
		if err != nil {
			t.Fatal(err)
		}
		return path
	}
}

func prebuiltOrBuild(root string) (string, error) {
	path := os.Getenv(prebuiltEnv)
	if path == "" {
		return build(root, "")
	}
	if !filepath.IsAbs(path) {
		return "", fmt.Errorf("%s must be an absolute path, not %q", prebuiltEnv, path)
	}
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%s: %w", prebuiltEnv, err)
	}
	return path, nil
}

func build(root, ldflags string) (string, error) {
	dir, err := os.MkdirTemp("", "carillon-binary-")
	if err != nil {
		return "", err
	}
	buildDirs.Store(dir, nil)
	path := filepath.Join(dir, "carillon")
	// Linking is much faster without debug information, and stack traces do not need it.
	cmd := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w "+ldflags, "-o", path, ".")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build carillon: %w\n%s", err, out)
	}
	return path, nil
}

func moduleRoot() (string, error) {
	if errPackageDir != nil {
		return "", errPackageDir
	}
	for dir := packageDir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
	}
	return "", errors.New("the test must run inside the carillon module")
}

// dependOnSources keeps go test from reusing a cached result after the binary's source has changed. The cache knows nothing of child
// processes, but it records the size and modification time of every file in a directory that a test reads.
func dependOnSources(root string) {
	// A directory that cannot be read is not part of the build, so errors are ignored.
	_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && path != root && entry.IsDir() && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "node_modules") {
			return filepath.SkipDir
		}
		return nil
	})
}
