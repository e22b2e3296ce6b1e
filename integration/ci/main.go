// Command ci is the program behind .ci/run, which starts it in the root of the repository. It runs the steps of steps.go, skips the
// suites that have already passed with the same files and tools, and reports how long everything took.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

const usage = `usage: .ci/run [--all] [--only TEXT] [--list]

Runs the linters, the type checkers, the compatibility checks and make test. It also runs every other suite,
unless that suite has already passed on this machine with the same files and tools.

  --all    run every suite
  --only   after the setup, run only the steps whose names contain TEXT
  --list   print each step with its command and the paths that it covers, and run nothing
`

func main() {
	all := flag.Bool("all", false, "")
	only := flag.String("only", "", "")
	list := flag.Bool("list", false, "")
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage) }
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "unexpected argument %q\n%s", flag.Arg(0), usage)
		os.Exit(2)
	}
	if *list {
		printSteps(os.Stdout, steps)
		return
	}
	if err := run(*all, *only); err != nil {
		fmt.Fprintln(os.Stderr, "ci:", err)
		os.Exit(1)
	}
}

func run(all bool, only string) error {
	if !slices.ContainsFunc(steps, func(s step) bool { return strings.Contains(s.name, only) }) {
		return fmt.Errorf("no step has %q in its name; --list prints them", only)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	cache, err := output(ctx, ".", ".ci/cache-dir")
	if err != nil {
		return err
	}
	r := &runner{
		root:    ".",
		steps:   steps,
		records: records(filepath.Join(strings.TrimSpace(cache), "passed")),
		all:     all,
		only:    only,
		execute: func(ctx context.Context, s step) outcome { return execute(ctx, ".ci/with-tools "+s.command) },
		tools: func(ctx context.Context) (string, error) {
			return output(ctx, ".", ".ci/with-tools", ".ci/tool-versions")
		},
		out: os.Stdout,
	}
	err = r.run(ctx)
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}
