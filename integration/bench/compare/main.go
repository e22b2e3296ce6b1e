// Compare measures the servers of a release and of the checkout in alternating runs, and prints their medians and ratios.
// make bench-compare builds both servers and calls it. docs/performance.md describes the method.
//
// The load comes from package bench in this process, so only the server differs between runs. One run happens at a time.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
)

const maxRuns = 100

func main() {
	// Signals stay caught until the exit, so that a second Ctrl-C cannot interrupt the removal of the servers' data.
	ctx, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	os.Exit(run(ctx, os.Args[1:], runBench, os.Stdout, os.Stderr))
}

// run returns the exit status: 1 if a run failed or was interrupted, and 2 for invalid arguments.
func run(ctx context.Context, args []string, measure measureFunc, stdout, stderr io.Writer) int {
	var o options
	flags := o.flags(stderr)
	err := flags.Parse(args)
	if errors.Is(err, flag.ErrHelp) {
		return 0
	}
	if err != nil {
		return 2 // Parse has printed the error
	}
	if flags.NArg() > 0 {
		fmt.Fprintf(stderr, "compare: unexpected argument %q; choose rows with -rows\n", flags.Arg(0))
		return 2
	}
	if o.list {
		listRows(stdout)
		return 0
	}
	c, err := o.comparison()
	if err != nil {
		fmt.Fprintln(stderr, "compare:", err)
		return 2
	}
	c.measure, c.progress = measure, stderr
	trials, err := c.run(ctx)
	printReport(stdout, c.servers, trials)
	if err != nil {
		fmt.Fprintln(stderr, "compare:", err)
		return 1
	}
	return 0
}

// options holds the values of the flags.
type options struct {
	release, releaseName, checkout, rows string
	runs                                 int
	list, quick                          bool
}

func (o *options) flags(output io.Writer) *flag.FlagSet {
	f := flag.NewFlagSet("compare", flag.ContinueOnError)
	f.SetOutput(output)
	f.StringVar(&o.release, "release", "", "`path` of the release's carillon binary")
	f.StringVar(&o.releaseName, "release-name", "release", "`name` of the release in the table")
	f.StringVar(&o.checkout, "checkout", "./carillon", "`path` of the checkout's carillon binary")
	f.StringVar(&o.rows, "rows", defaultRows, "comma-separated `names` of rows, patterns such as '*-behind*', or all")
	f.IntVar(&o.runs, "runs", 3, "`number` of runs of each row with each binary")
	f.BoolVar(&o.list, "list", false, "list the rows and exit")
	f.BoolVar(&o.quick, "quick", false, "smoke test: tiny sizes without calibration, so the figures mean nothing")
	return f
}

// comparison validates the options and returns the comparison that they describe.
func (o *options) comparison() (*comparison, error) {
	if o.runs < 1 || o.runs > maxRuns {
		return nil, fmt.Errorf("-runs: %d is not between 1 and %d", o.runs, maxRuns)
	}
	selected, err := selectRows(o.rows)
	if err != nil {
		return nil, fmt.Errorf("-rows: %w", err)
	}
	c := &comparison{rows: selected, runs: o.runs, quick: o.quick}
	c.servers[release], err = findServer(o.releaseName, o.release)
	if err != nil {
		return nil, fmt.Errorf("-release: %w", err)
	}
	c.servers[checkout], err = findServer("checkout", o.checkout)
	if err != nil {
		return nil, fmt.Errorf("-checkout: %w", err)
	}
	return c, nil
}

// findServer checks that path is an executable. It makes the path absolute, so that a bare name is never looked up in PATH.
func findServer(name, path string) (server, error) {
	if path == "" {
		return server{}, errors.New("give the path of a carillon binary, or use make bench-compare")
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return server{}, err
	}
	path, err = exec.LookPath(path)
	return server{name: name, binary: path}, err
}
