//go:build linux

// Features times each feature through each interface that users call, beside Celery and BullMQ where they have the feature.
// make bench-features installs those and calls it. docs/performance.md explains the columns, and rows.go lists the rows.
//
// The SDKs are called by the programs in the directory programs, which use only documented names and default settings. A program is
// started with an operation and a size as its arguments. For each line of input, which is a number of seconds, it repeats the operation
// for that long, but at least once. It then prints the duration of each call in seconds, as a JSON array on one line. If a call fails,
// the program exits, and the last line of its standard error is the reason.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"regexp"
	"syscall"
)

type options struct {
	binary, source, python, modules string

	pattern         string
	isQuick, isList bool
	repeats, stored int
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "carillon", "`file` with the server and the CLI")
	flag.StringVar(&o.source, "source", ".", "`checkout` with the SDKs, after make build-ts")
	flag.StringVar(&o.python, "python", "bin/.features/python", "`directory` of a conda environment with the packages of conda.txt")
	flag.StringVar(&o.modules, "node-modules", "bin/.features/node/node_modules", "`directory` with the npm packages bullmq and ioredis")
	flag.StringVar(&o.pattern, "rows", "", "run only the rows whose names match this regular `expression`, such as ^drain/.*/node")
	flag.BoolVar(&o.isQuick, "quick", false, "measure briefly, and omit the large inputs unless -rows is given")
	flag.BoolVar(&o.isList, "list", false, "print the names of the rows instead of running them")
	flag.IntVar(&o.repeats, "repeats", 1, "run each row this `number` of times, alternating with its peer, and print medians")
	flag.IntVar(&o.stored, "stored", 50_000, "`number` of jobs in the large input of the lists and the console")
	flag.Parse()
	log.SetFlags(0)

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, o options) error {
	if flag.NArg() > 0 || o.repeats < 1 || o.stored <= smallCatalog {
		return fmt.Errorf("give only flags, with -repeats above 0 and -stored above %d; -h lists them", smallCatalog)
	}
	rows, err := selectRows(allRows(o.stored), o.pattern, o.isQuick)
	if err != nil {
		return err
	}
	if o.isList {
		for _, r := range rows {
			fmt.Println(r.name())
		}
		return nil
	}

	dir, err := os.MkdirTemp("", "carillon-features-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := enterWorkspace(ctx, dir, o); err != nil {
		return err
	}
	runner := &runner{effort: fullEffort}
	if o.isQuick {
		runner.effort = quickEffort
	}
	defer runner.stopShared()

	failures := 0
	fmt.Print(header())
	for _, r := range rows {
		var ours, theirs outcome
		for range o.repeats {
			ours.add(runner.measure(ctx, r, r.via))
			if r.peer != nil {
				theirs.add(runner.measure(ctx, r, r.peer))
			}
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		fmt.Print(formatRow(r, ours, theirs))
		if ours.err != nil || theirs.err != nil {
			failures++
		}
	}
	if failures > 0 {
		return fmt.Errorf("%d of %d rows failed", failures, len(rows))
	}
	return nil
}

// selectRows returns the rows that match the pattern. A quick run without a pattern omits the large inputs.
func selectRows(all []row, pattern string, isQuick bool) (selected []row, err error) {
	expression, err := regexp.Compile(pattern)
	if err != nil {
		return nil, fmt.Errorf("-rows: %w", err)
	}
	omitsLarge := isQuick && pattern == ""
	for _, r := range all {
		if expression.MatchString(r.name()) && !(r.isLarge && omitsLarge) {
			selected = append(selected, r)
		}
	}
	if len(selected) == 0 {
		return nil, errors.New("no row matches -rows; -list prints their names")
	}
	return selected, nil
}
