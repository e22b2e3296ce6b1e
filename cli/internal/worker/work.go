// Package worker implements the work and relay commands. Package cli mounts it, and packages events and outbox share its relay or
// metrics listener. The commands wait for the goroutines and programs that they start.
package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/command"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// Defaults for the work and relay commands.
const (
	defaultGrace         = 20 * time.Second
	defaultKillAfter     = 10 * time.Second
	defaultTempFailDelay = time.Minute
	defaultPrefetch      = 250
)

// WorkCommand declares the work command.
func WorkCommand(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "work", ArgsUsage: "-- CMD [ARG...]", Usage: "Run a program for each execution in a queue",
		Description: "The program receives the payload on standard input and the execution's details in CARILLON_* environment\n" +
			"variables. Its standard output becomes the result. Exit code 0 means success, 75 means a temporary failure\n" +
			"that is retried after --tempfail-delay, and any other code means failure. A program that is still running\n" +
			"at the job's attempt timeout is stopped.\n\n" +
			"The first SIGINT, SIGTERM or SIGHUP lets running programs finish within --grace, and the second stops them.\n" +
			"See docs/guides/workers.md.",
		Examples: `# Run a script for each execution in the mail queue, four at a time.
			carillon work --queue mail --concurrency 4 --timeout 5m -- ./send-mail.sh`,
		Sections: []cmd.Section{
			{Heading: cmd.Common, Names: "queue concurrency timeout capture-logs"},
			{Heading: "failures:", Names: "fatal-exit tempfail-delay at-most-once kill-after"},
			{Heading: "input and output:", Names: "no-result items"},
		},
		Flags: append([]flags.Flag{
			flags.Duration("timeout", "Stop the program and fail the attempt after this `DURATION`").DefaultText("none"),
			flags.Duration("kill-after", "Send SIGKILL if the program is still running this `DURATION` after SIGTERM").Default(defaultKillAfter),
			flags.Duration("tempfail-delay", "`DURATION` before the next attempt after exit code 75").Default(defaultTempFailDelay),
			flags.Ints("fatal-exit", "Treat this exit `CODE` as a permanent failure that is not retried; repeatable"),
			flags.Bool("at-most-once", "Never run an execution twice, as under cron: every failure is permanent, including exit code 75 and a shutdown"),
			flags.Bool("capture-logs", "Store the program's standard output and error with each attempt, for 'executions logs' and the console"),
			flags.Bool("no-result", "Do not make standard output the result; implies --capture-logs unless that is set to false"),
			flags.Strings("items", "For `STEP=ANCESTOR`, give that workflow step the items of its ancestor as JSON lines in $CARILLON_ITEMS_FILE; repeatable"),
			flags.Int("prefetch", "Claim up to `N` short executions before a slot is free; 0 turns this off").
				Default(defaultPrefetch).In("worker:").Sets("prefetch"),
		}, workerFlags(1)...),
		Customize: func(built *cli.Command) {
			usual := built.OnUsageError
			built.OnUsageError = func(c *cli.Context, err error, isSubcommand bool) error {
				return fmt.Errorf("%w (put the program and its flags after --)", usual(c, err, isSubcommand))
			}
		},
		AnyArgs: true, UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error {
			switch args := c.Args().Slice(); {
			case len(args) == 0:
				return exit.Usagef(c, "CMD is missing: the program to run, after --")
			case !c.IsSet("queue") && slices.ContainsFunc(args, func(s string) bool { return strings.HasPrefix(s, "--queue") }):
				return exit.Usagef(c, "--queue comes after the program, so it is passed to the program; use carillon work --queue QUEUE -- %s",
					output.ShellWords(args[0]))
			case c.Int("prefetch") < 0:
				return exit.Usagef(c, "--prefetch must not be negative, is %d", c.Int("prefetch"))
			}
			logger, err := flags.NewLogger(c)
			if err != nil {
				return err
			}
			server, err := connection.Resolve(c)
			if err != nil {
				return err
			}
			items, err := parseItems(c.StringSlice("items"))
			if err != nil {
				return exit.Usagef(c, "--items %s", err)
			}
			runner, err := command.New(command.Config{
				Args: c.Args().Slice(), Timeout: c.Duration("timeout"), KillAfter: c.Duration("kill-after"),
				TempFailDelay: c.Duration("tempfail-delay"), FatalCodes: c.IntSlice("fatal-exit"),
				AtMostOnce: c.Bool("at-most-once"), NoResult: c.Bool("no-result"), Items: items, Address: server.Address(), Logger: logger,
			})
			switch {
			case exit.IsNoProgram(err):
				return err
			case err != nil:
				return exit.Usagef(c, "--%s", err)
			}
			captures := c.Bool("capture-logs") || c.Bool("no-result") && !c.IsSet("capture-logs")
			config := client.WorkerConfig{
				Logger: logger, CaptureLogs: captures, StuckAfter: c.Duration("kill-after") + time.Minute, HealthCheck: runner.Health,
				Prefetch: cmp.Or(c.Int("prefetch"), -1),
			}
			return runUntilSignals(c, dial, server, config, runner.Handle)
		}),
	}
}

// workerFlags returns the flags that the work and relay commands share.
func workerFlags(concurrency int) []flags.Flag {
	const worker = "worker:"
	return append(connection.Flags(flags.ConnectionHeading),
		flags.Strings("queue", "`QUEUE` to claim from, or QUEUE=WEIGHT with a weight from 1 to 1000; repeatable").In(worker).Sets("queues", "weights"),
		flags.Int("concurrency", "Run up to `N` executions at once").Default(concurrency).In(worker).Sets("concurrency"),
		flags.Duration("lease", "Lease `DURATION`: how long this worker may go without a heartbeat").
			DefaultText("the job's lease duration").In(worker).Sets("lease"),
		flags.Duration("grace", "`DURATION` that executions may keep running after the first signal; they are then interrupted and released").
			Default(defaultGrace).In(worker),
		flags.String("name", "Worker `NAME` to record in the execution history").DefaultText("host name and process id").In(worker).Sets("worker"),
		flags.String("metrics-listen", "Serve Prometheus metrics at /metrics on this `ADDRESS` (host:port)").
			DefaultText("disabled").In(worker).AllowEmpty(),
		flags.String("health-address", "Serve a health probe at /healthz on this `ADDRESS` (host:port)").
			DefaultText("disabled").In(worker).AllowEmpty().FromEnv().Sets("health address"),
		flags.LogLevel.In(worker),
		flags.String("log-format", "`FORMAT`: text or json").Default("text").In(worker),
	)
}

// runUntilSignals runs a worker with handle until the command's context is cancelled or a signal arrives. A second signal ends the
// grace period. With --metrics-listen, it serves the worker's metrics and the other collectors.
func runUntilSignals(
	c *cli.Context, dial connection.Dialer, server connection.Settings, config client.WorkerConfig, handle client.Handler, others ...prometheus.Collector,
) error {
	if err := readWorkerFlags(c, &config); err != nil {
		return err
	}
	api, err := dial.NewClient(c, server, client.WithLogger(config.Logger))
	if err != nil {
		return err
	}
	ctx, hurry, release := untilSignals(c.Context, config.Logger)
	defer release()
	config.Hurry, config.Metrics = hurry, client.NewMetrics()
	worker := client.NewWorker(api, config, handle)
	if err := worker.Validate(); err != nil {
		return errors.Join(err, api.Close())
	}
	err = WithMetrics(c.String("metrics-listen"), append(others, config.Metrics), func() error {
		config.Logger.Info("working", "queues", config.Queues, "concurrency", config.Concurrency)
		return worker.Run(ctx)
	})
	return errors.Join(err, api.Close())
}

// readWorkerFlags completes config from workerFlags.
func readWorkerFlags(c *cli.Context, config *client.WorkerConfig) error {
	switch {
	case len(c.StringSlice("queue")) == 0:
		return exit.Usagef(c, "--queue is missing")
	case c.Int("concurrency") < 1: // 0 would be the library's default
		return exit.Usagef(c, "--concurrency must be positive, is %d", c.Int("concurrency"))
	case c.Duration("grace") < 0:
		return exit.Usagef(c, "--grace must not be negative, is %s", c.Duration("grace"))
	}
	var err error
	if config.Queues, config.Weights, err = parseQueues(c.StringSlice("queue")); err != nil {
		return exit.Usagef(c, "--queue %s", err)
	}
	config.Name, config.HealthAddress = c.String("name"), c.String("health-address")
	config.Concurrency, config.Lease = c.Int("concurrency"), c.Duration("lease")
	if config.Grace = c.Duration("grace"); config.Grace == 0 {
		config.Grace = -1 // none
	}
	config.QuietFailures = true // the handlers log failures themselves, in more detail
	return nil
}

// parseQueues parses queue names with optional weights, such as mail=3. The default weight is 1.
func parseQueues(list []string) (queues []string, weights map[string]int, err error) {
	weights = map[string]int{}
	for _, text := range list {
		queue, number, weighed := strings.Cut(text, "=")
		weight := 1
		if weighed {
			if weight, err = strconv.Atoi(number); err != nil {
				return nil, nil, fmt.Errorf("%s: the weight must be a number, is %q", text, number)
			}
		}
		if other, twice := weights[queue]; twice && other != weight {
			return nil, nil, fmt.Errorf("%s: the queue already has weight %d; list it only once", text, other)
		}
		queues, weights[queue] = append(queues, queue), weight
	}
	return queues, weights, nil
}

// parseItems parses pairs such as report=charge.
func parseItems(list []string) (map[string][]string, error) {
	items := map[string][]string{}
	for _, text := range list {
		step, ancestor, _ := strings.Cut(text, "=")
		if step == "" || ancestor == "" {
			return nil, fmt.Errorf("%s: want STEP=ANCESTOR, the step that reads the items and the one that has them", text)
		}
		if !slices.Contains(items[step], ancestor) {
			items[step] = append(items[step], ancestor)
		}
	}
	return items, nil
}

// maxScrapeBytes bounds the body of a request for metrics, which nothing reads.
const maxScrapeBytes = 64 << 10

// WithMetrics calls work and, if address is not empty, serves the metrics there until work returns.
func WithMetrics(address string, metrics []prometheus.Collector, work func() error) error {
	if address == "" {
		return work()
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics...)
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return fmt.Errorf("serve metrics: %w", err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	server := httpserver.New(httpserver.Limit(mux, maxScrapeBytes), slog.Default())
	ctx, stop := context.WithCancel(context.Background())
	var serving errgroup.Group
	serving.Go(func() error {
		if err := httpserver.Serve(ctx, server, listener, time.Second); err != nil {
			return fmt.Errorf("serve metrics: %w", err)
		}
		return nil
	})
	err = work()
	stop()
	return errors.Join(err, serving.Wait())
}

// sameSignal is the period after the first signal in which further signals are ignored as duplicates. timeout(1) sends one
// signal to the process and another to its group.
const sameSignal = 200 * time.Millisecond

// untilSignals is UntilSignals for the signals that stop a worker.
func untilSignals(parent context.Context, log *slog.Logger) (ctx context.Context, second <-chan struct{}, release func()) {
	stopping := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // handling an ignored SIGHUP would defeat nohup
		stopping = append(stopping, syscall.SIGHUP)
	}
	return UntilSignals(parent, log, stopping...)
}

// UntilSignals returns a context that the first of the given signals cancels, and a channel that the second closes. Calling release
// restores the previous signal handling.
func UntilSignals(parent context.Context, log *slog.Logger, stopping ...os.Signal) (ctx context.Context, second <-chan struct{}, release func()) {
	ctx, stop := context.WithCancel(parent)
	signals, released, hurry := make(chan os.Signal, 2), make(chan struct{}), make(chan struct{})
	signal.Notify(signals, stopping...)
	// The same Ctrl-C may stop the process that reads our log, and the resulting SIGPIPE must not abort running work. The signal
	// is caught instead of ignored because child processes would inherit an ignored signal.
	unread := make(chan os.Signal, 1)
	signal.Notify(unread, syscall.SIGPIPE)
	var watching sync.WaitGroup
	watching.Go(func() { watchSignals(signals, released, log, stop, func() { close(hurry) }) })
	return ctx, hurry, func() {
		signal.Stop(signals)
		signal.Stop(unread)
		close(released)
		watching.Wait()
		stop()
	}
}

// watchSignals calls stop at the first signal and hurry at the second. It returns then, or when released is closed.
func watchSignals(signals <-chan os.Signal, released <-chan struct{}, log *slog.Logger, stop, hurry func()) {
	var first time.Time
	for {
		select {
		case <-released:
			return
		case got := <-signals:
			switch {
			case first.IsZero():
				log.Info("stopping: waiting for running executions; send a second signal to abort them", "signal", got.String())
				stop()
				first = time.Now()
			case time.Since(first) >= sameSignal:
				log.Info("aborting running executions", "signal", got.String())
				hurry()
				return
			}
		}
	}
}
