//go:build compat

package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

// These tests run the examples of the last release's manual with the current server and SDKs. They need Python with pytest and Django,
// and the built TypeScript package.

// upgradePatch applies the changelog's upgrade steps to the examples that a deliberate change has broken. It need not exist.
const upgradePatch = "upgrade.patch"

// lastRelease returns the absolute directory of the only release whose examples are kept.
func lastRelease(t *testing.T) string {
	t.Helper()
	archives, err := filepath.Glob(filepath.Join(root(t), testdataDir, "*", examplesArchive))
	if len(archives) != 1 {
		t.Fatalf("exactly one release must have examples, but found %q (error: %v)", archives, err)
	}
	return filepath.Dir(archives[0])
}

func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../..")
	must(t, err)
	return dir
}

// releasedExamples unpacks the examples and upgrades them. The directory is inside the module, so that Go finds the current packages.
func releasedExamples(t *testing.T) string {
	t.Helper()
	t.Parallel()
	must(t, os.MkdirAll(filepath.Join(root(t), "bin"), 0o755))
	dir, err := os.MkdirTemp(filepath.Join(root(t), "bin"), ".examples-")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	must(t, unpack(filepath.Join(lastRelease(t), examplesArchive), dir))
	script, err := os.ReadFile(filepath.Join(lastRelease(t), shellExamplesFile))
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, shellExamplesFile), script, 0o644))
	if patch := filepath.Join(lastRelease(t), upgradePatch); exists(patch) {
		inside, err := filepath.Rel(root(t), dir)
		must(t, err)
		runIn(t, root(t), "git", "apply", "--directory", inside, patch)
	}
	return dir
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func runIn(t *testing.T, dir, program string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CARILLON_BINARY="+testserver.Binary(t))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
}

func TestReleasedShellExamplesStillWork(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(releasedExamples(t), shellExamplesFile))
	must(t, err)
	var pages []shellPage
	must(t, json.Unmarshal(text, &pages))
	if len(pages) == 0 {
		t.Fatal("no examples are recorded")
	}
	for _, page := range pages {
		if _, err := page.run(t.Context(), testserver.Binary(t)); err != nil {
			t.Error(err)
		}
	}
}

func TestReleasedGoExamplesStillWork(t *testing.T) {
	// Among the tests of clienttest's file, only this one is an example.
	runIn(t, releasedExamples(t), "go", "test", "-vet=off", "-count=1", "-run", "^(Example|TestHourlyJob)", "./client/...", "./examples/go")
}

func TestReleasedPythonExamplesStillWork(t *testing.T) {
	dir := filepath.Join(releasedExamples(t), "python")
	must(t, os.Symlink(filepath.Join(root(t), "python/src"), filepath.Join(dir, "src")))
	runIn(t, dir, "python3", "-m", "pytest", "-q")
}

func TestReleasedTypeScriptExamplesStillWork(t *testing.T) {
	dir, current := filepath.Join(releasedExamples(t), "typescript"), filepath.Join(root(t), "typescript")
	// With these, the examples import the current package by its name.
	for _, name := range []string{"package.json", "node_modules"} {
		must(t, os.Symlink(filepath.Join(current, name), filepath.Join(dir, name)))
	}
	must(t, os.CopyFS(filepath.Join(dir, "dist/src"), os.DirFS(filepath.Join(current, "dist/src"))))
	runIn(t, dir, "node", "node_modules/@typescript/native/bin/tsc")
	runIn(t, dir, "node", "--test", "dist/test/examples.test.js")
}
