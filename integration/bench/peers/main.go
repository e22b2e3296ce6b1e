// Peers runs the same workloads on Carillon, River and NATS, and prints a Markdown table for docs/performance.md.
// Run it with "make bench-peers". It needs Linux, and for River, PostgreSQL's initdb and postgres on PATH.
//
// Measurements run one at a time. Each has new servers, on loopback and with their data under $TMPDIR. Producers and workers run in
// this process. A measurement fails if a job is lost, duplicated, altered or started early.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// plan is what the command line asks for.
type plan struct {
	systems   []system
	workloads []workload
	runs      int
	sizes     sizes
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 2 && args[0] == serveNATSCommand {
		return serveNATS(args[1])
	}
	p, err := parsePlan(args)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return p.run(ctx, os.Stdout)
}

func parsePlan(args []string) (p plan, err error) {
	flags := flag.NewFlagSet("peers", flag.ExitOnError)
	binary := flags.String("binary", "carillon", "`path` of the Carillon binary")
	systemList := flags.String("systems", "carillon,river,carillon:3,nats",
		"`list` of "+systemSyntax+"; a peer is compared with the Carillon before it")
	workloadList := flags.String("workloads", workloadNames(), "`list` of workloads")
	quick := flags.Bool("quick", false, "run a smoke test with a hundredth of the jobs; its figures mean nothing")
	flags.IntVar(&p.runs, "runs", 1, "`number` of alternating runs, whose median is reported")
	flags.IntVar(&p.sizes.workers, "workers", 30, "`number` of workers in the fleet")
	flags.DurationVar(&p.sizes.lead, "lead", 8*time.Second, "time allowed for creating up to 50,000 jobs before the first is due")
	_ = flags.Parse(args) // exits on an error
	if flags.NArg() > 0 {
		return p, fmt.Errorf("unexpected argument %q: see -help", flags.Arg(0))
	}
	if p.runs < 1 || p.sizes.workers < 1 || p.sizes.lead <= 0 {
		return p, errors.New("-runs, -workers and -lead must be positive")
	}
	p.sizes.divisor = 1
	if *quick {
		p.sizes.divisor = 100
	}
	if p.workloads, err = parseList(*workloadList, findWorkload); err != nil {
		return p, err
	}
	p.systems, err = parseList(*systemList, func(name string) (system, error) { return findSystem(name, *binary) })
	return p, err
}

func parseList[T any](list string, parse func(string) (T, error)) (items []T, err error) {
	for name := range strings.SplitSeq(list, ",") {
		item, err := parse(name)
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	return items, nil
}

// run alternates between the systems, so that a change in the machine's speed affects all of them. A series takes long, so it
// continues after a failure, and prints the completed measurements when it is interrupted.
func (p plan) run(ctx context.Context, out io.Writer) error {
	results := table{}
	defer func() { fmt.Fprint(out, results.markdown(p.systems, p.workloads)) }()
	var failures []error
	for _, w := range p.workloads {
		for range p.runs {
			for _, s := range p.systems {
				measured, err := measure(ctx, s, w, p.sizes)
				if ctx.Err() != nil {
					return errors.Join(append(failures, context.Cause(ctx))...)
				}
				if err != nil {
					failures = append(failures, fmt.Errorf("%s on %s: %w", w.name, s.name, err))
					log.Printf("%s on %s failed: %v", w.name, s.name, err)
				} else {
					log.Printf("%s on %s: %s", w.name, s.name, describe(measured, w.metrics))
				}
				results.add(s, w, measured, err)
			}
		}
	}
	return errors.Join(failures...)
}

// measure runs one workload on new servers.
func measure(ctx context.Context, s system, w workload, size sizes) (result, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	group, err := newServers(fail)
	if err != nil {
		return result{}, err
	}
	defer group.stop()
	dial, err := s.start(ctx, group)
	if err != nil {
		return result{}, fmt.Errorf("start the servers: %w", err)
	}
	t := &trial{sizes: size, dial: dial, batchSize: s.batchSize, cpu: group.cpu, fail: fail}
	defer t.close()
	runtime.GC() // the previous measurement's garbage is not this system's cost
	sleep(ctx, size.duration(warmUpTime))
	measured, err := w.run(ctx, t)
	if ctx.Err() != nil {
		return result{}, context.Cause(ctx)
	}
	return measured, err
}

// sleep returns early if ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
