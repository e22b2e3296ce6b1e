// Command compat checks that the working tree is compatible with every release, and records the releases. The Makefile calls it
// from the root of the repository:
//
//	go run ./integration/compat check                       # make check-compat
//	go run ./integration/compat record RELEASE SOURCE       # make compat-baselines; SOURCE holds the source of the release
//	go run ./integration/compat record-data RELEASE SOURCE  # make compat-data
//
// record saves the baselines of the public interfaces. record-data has the released binary write data directories and backups, which
// this package's tests open with the current binary. Both are committed under testdata/RELEASE, so a check needs no git history.
// See docs/reference/compatibility.md.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
)

// testdataDir holds one directory for each release. It is relative to the root of the repository.
const testdataDir = "integration/compat/testdata"

// A surface is one kind of public interface.
type surface struct {
	name string
	// file is the name of the baseline in a release's directory.
	file string
	// record writes the baseline of a source tree to a file.
	record func(ctx context.Context, t *tree, baseline string) error
	// compare returns one line for each incompatible difference between a baseline and a source tree.
	compare func(ctx context.Context, t *tree, baseline string) ([]string, error)
}

var surfaces = []surface{
	{"protobuf schemas", "proto.binpb.gz", recordProto, compareProto},
	{"Go API", "go-api.zip", recordGoAPI, compareGoAPI},
	listSurface("REST routes", "routes.txt", listRoutes),
	listSurface("command line", "cli.txt", listCommandLine),
	listSurface("TypeScript exports", "typescript.txt", listTypeScript),
	{"TypeScript signatures", typeScriptSignaturesFile, recordTypeScriptSignatures, compareTypeScriptSignatures},
	{"Python API", pythonAPIFile, recordPython("api"), comparePython},
	{"Python defaults", pythonDefaultsFile, recordPython("defaults"), comparePython},
}

// releasesWithout lists, by baseline, the releases that did not have a surface. Any other missing baseline is an error.
var releasesWithout = map[string][]string{
	pythonAPIFile:      {"1dfba2b", "b177a15"},
	pythonDefaultsFile: {"1dfba2b", "b177a15"},
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if _, err := os.Stat(testdataDir); err != nil {
		return fmt.Errorf("run this command from the root of the repository: %w", err)
	}
	scratch, err := os.MkdirTemp("", "carillon-compat-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	testdata, err := filepath.Abs(testdataDir)
	if err != nil {
		return err
	}
	switch {
	case len(args) == 1 && args[0] == "check":
		current := &tree{dir: ".", repo: ".", scratch: scratch, prebuilt: os.Getenv("CARILLON_TEST_BINARY")}
		return checkReleases(ctx, current, surfaces, testdata, os.Stdout)
	case len(args) == 3 && args[0] == "record":
		return record(ctx, &tree{dir: args[2], repo: ".", scratch: scratch}, filepath.Join(testdata, args[1]))
	case len(args) == 3 && args[0] == "record-data":
		return recordFixture(ctx, &tree{dir: args[2], repo: ".", scratch: scratch}, filepath.Join(testdata, args[1]))
	}
	return errors.New("usage: compat check | compat record RELEASE SOURCE | compat record-data RELEASE SOURCE")
}

// releaseDirs returns the directory of each release that is recorded in testdata.
func releaseDirs(testdata string) ([]string, error) {
	entries, err := os.ReadDir(testdata)
	if err != nil {
		return nil, err
	}
	var dirs []string
	for _, entry := range entries {
		if entry.IsDir() {
			dirs = append(dirs, filepath.Join(testdata, entry.Name()))
		}
	}
	if len(dirs) == 0 {
		return nil, fmt.Errorf("no release is recorded in %s", testdata)
	}
	return dirs, nil
}

// checkReleases checks the tree against the baselines of every release.
func checkReleases(ctx context.Context, t *tree, surfaces []surface, testdata string, out io.Writer) error {
	dirs, err := releaseDirs(testdata)
	if err != nil {
		return err
	}
	t.releases = dirs
	var errs []error
	for _, dir := range dirs {
		fmt.Fprintln(out, "release", filepath.Base(dir))
		errs = append(errs, check(ctx, t, surfaces, dir, out))
	}
	return errors.Join(errs...)
}

// check compares all surfaces, even after one has failed, and prints the differences.
func check(ctx context.Context, t *tree, surfaces []surface, baselines string, out io.Writer) error {
	var errs []error
	for _, s := range surfaces {
		if slices.Contains(releasesWithout[s.file], filepath.Base(baselines)) {
			continue
		}
		changes, err := s.compare(ctx, t, filepath.Join(baselines, s.file))
		if err != nil {
			errs = append(errs, fmt.Errorf("check %s: %w", s.name, err))
			continue
		}
		if len(changes) == 0 {
			fmt.Fprintf(out, "ok    %s\n", s.name)
			continue
		}
		fmt.Fprintf(out, "FAIL  %s\n", s.name)
		for _, change := range changes {
			fmt.Fprintf(out, "      %s\n", change)
		}
		errs = append(errs, fmt.Errorf("%s: incompatible with release %s; restore what was released and add the new form "+
			"beside it (see docs/reference/compatibility.md)", s.name, filepath.Base(baselines)))
	}
	return errors.Join(errs...)
}

func record(ctx context.Context, t *tree, baselines string) error {
	if err := os.MkdirAll(baselines, 0o755); err != nil {
		return err
	}
	for _, s := range surfaces {
		if err := s.record(ctx, t, filepath.Join(baselines, s.file)); err != nil {
			return fmt.Errorf("record %s: %w", s.name, err)
		}
	}
	return nil
}
