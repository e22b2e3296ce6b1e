// Command compat checks that the working tree is compatible with the last release, and records the baselines that it is
// compared with. The Makefile calls it from the root of the repository:
//
//	go run ./integration/compat check               # make check-compat
//	go run ./integration/compat record SOURCE       # make compat-baselines; SOURCE holds the source of the release
//	go run ./integration/compat record-data SOURCE  # make compat-data
//
// record-data has the released binary write a data directory, which this package's tests open with the current binary. The
// baselines and that directory are committed under testdata, so a check needs no git history. See docs/reference/compatibility.md.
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

// baselineDir holds the baselines, relative to the root of the repository.
const baselineDir = "integration/compat/testdata"

// A surface is one kind of public interface.
type surface struct {
	name string
	// file is the name of the baseline in baselineDir.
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
	if _, err := os.Stat(baselineDir); err != nil {
		return fmt.Errorf("run this command from the root of the repository: %w", err)
	}
	scratch, err := os.MkdirTemp("", "carillon-compat-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	baselines, err := filepath.Abs(baselineDir)
	if err != nil {
		return err
	}
	switch {
	case len(args) == 1 && args[0] == "check":
		return check(ctx, &tree{dir: ".", repo: ".", scratch: scratch}, surfaces, baselines, os.Stdout)
	case len(args) == 2 && args[0] == "record":
		return record(ctx, &tree{dir: args[1], repo: ".", scratch: scratch}, baselines)
	case len(args) == 2 && args[0] == "record-data":
		return recordFixture(ctx, &tree{dir: args[1], repo: ".", scratch: scratch}, baselines)
	}
	return errors.New("usage: compat check | compat record SOURCE | compat record-data SOURCE")
}

// check compares all surfaces, even after one has failed, and prints the differences.
func check(ctx context.Context, t *tree, surfaces []surface, baselines string, out io.Writer) error {
	var errs []error
	for _, s := range surfaces {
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
		errs = append(errs, fmt.Errorf("%s: incompatible with the release; restore what was released and add the new form "+
			"beside it (see docs/reference/compatibility.md)", s.name))
	}
	return errors.Join(errs...)
}

func record(ctx context.Context, t *tree, baselines string) error {
	for _, s := range surfaces {
		if err := s.record(ctx, t, filepath.Join(baselines, s.file)); err != nil {
			return fmt.Errorf("record %s: %w", s.name, err)
		}
	}
	return nil
}
