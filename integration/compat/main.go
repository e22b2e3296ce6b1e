// Command compat checks the working tree against the documented interfaces of the last release, and records releases. The Makefile calls
// it from the root of the repository:
//
//	go run ./integration/compat check RELEASE               # make check-compat
//	go run ./integration/compat record RELEASE SOURCE       # make compat-baselines; SOURCE holds the source of the release
//	go run ./integration/compat record-data RELEASE SOURCE  # make compat-data
//
// record saves the release's interfaces and the examples of its manual. record-data has the released binary write data directories and
// backups. This package's tests run the examples and open the data with the current code. All of it is committed under testdata/RELEASE,
// so a check needs no git history. See docs/reference/compatibility.md.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
)

// testdataDir holds one directory for each release. It is relative to the root of the repository.
const testdataDir = "integration/compat/testdata"

// A surface is one kind of documented interface.
type surface struct {
	name string
	// file is the name of the baseline in a release's directory.
	file string
	// record writes the baseline of a source tree to a file.
	record func(ctx context.Context, t *tree, baseline string) error
	// compare returns the incompatible differences between a baseline and a source tree.
	compare func(ctx context.Context, t *tree, baseline string) ([]change, error)
}

// A change is an incompatible difference from the last release.
type change struct {
	text string
	// name is what the changelog must mention if the change is deliberate. It is empty if the change is never allowed.
	name string
}

var surfaces = []surface{
	{"protobuf schemas", "proto.binpb.gz", recordProto, compareProto},
	listSurface("REST routes", "routes.txt", listRoutes, listRoutes),
	listSurface("command line", "cli.txt", listCommandLine, listCommandLine),
	listSurface("documented names of the SDKs", "names.txt", listDocumentedNames, listCurrentNames),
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
	case len(args) == 2 && args[0] == "check":
		current := &tree{dir: ".", repo: ".", scratch: scratch, binary: os.Getenv("CARILLON_TEST_BINARY")}
		return check(ctx, current, surfaces, filepath.Join(testdata, args[1]), os.Stdout)
	case len(args) == 3 && args[0] == "record":
		return record(ctx, &tree{dir: args[2], repo: ".", scratch: scratch}, filepath.Join(testdata, args[1]))
	case len(args) == 3 && args[0] == "record-data":
		return recordFixture(ctx, &tree{dir: args[2], repo: ".", scratch: scratch}, filepath.Join(testdata, args[1]))
	}
	return errors.New("usage: compat check RELEASE | compat record RELEASE SOURCE | compat record-data RELEASE SOURCE")
}

// check compares all surfaces, even after one has failed, and prints the changes that the tree's changelog does not announce.
func check(ctx context.Context, t *tree, surfaces []surface, baselines string, out io.Writer) error {
	announced, err := announcedNames(t)
	if err != nil {
		return err
	}
	var errs []error
	for _, s := range surfaces {
		changes, err := s.compare(ctx, t, filepath.Join(baselines, s.file))
		if err != nil {
			errs = append(errs, fmt.Errorf("check %s: %w", s.name, err))
			continue
		}
		var broken string
		for _, c := range changes {
			if !announced[c.name] {
				broken += "      " + c.text + "\n"
			}
		}
		if broken == "" {
			fmt.Fprintf(out, "ok    %s\n", s.name)
			continue
		}
		fmt.Fprintf(out, "FAIL  %s\n%s", s.name, broken)
		errs = append(errs, fmt.Errorf("%s: incompatible with the last release; undo the change, or give its upgrade step in "+
			"CHANGELOG.md (see docs/reference/compatibility.md)", s.name))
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
	return errors.Join(recordExamples(t, baselines), recordShellExamples(ctx, t, baselines))
}
