// Package crontab implements the cron command, which runs a crontab or a directory of them. Package cli mounts it.
//
// Package convert reads the file into a table, the publisher applies the table's jobs as the apply command does, and a worker runs their
// executions. The server decides only when a line runs. What runs, and as whom, always comes from the table, so access to the API
// gives no access to the host.
//
// One goroutine watches the file and owns the publisher. It replaces the current table, which the worker only reads, and updates
// the recipients, which the notifiers only read.
// The command waits for all of them before it stops an embedded server.
package crontab

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/events"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/worker"
	"github.com/carillon-scheduler/carillon/client"
)

// Command declares the cron command.
func Command(dial connection.Dialer) *cmd.Command {
	const remote = flags.ConnectionHeading
	return &cmd.Command{
		Name: "cron", ArgsUsage: "FILE", Usage: "Run a crontab, with history and the web console",
		Description: "Runs the commands in FILE by cron's rules, on an embedded server or, with --addr, on a cluster. The file is read\n" +
			"again when it changes and on SIGHUP. If an edit has errors, they are logged and the last good schedule continues.\n" +
			"FILE may be a directory of crontabs, such as /etc/cron.d.\n\n" +
			"The first SIGINT or SIGTERM lets running commands finish within --grace, and the second stops them.\n" +
			"See docs/guides/cron.md.",
		Examples: `# Run a crontab, and log a link that signs you in to its console.
			carillon cron ./crontab
			# Send email about failed and missed runs to each line's MAILTO.
			carillon cron --smtp-addr localhost:25 /etc/crontab
			# Run this on several hosts. Each line then runs on one of them.
			carillon cron --addr jobs.example.com:7070 --source billing /etc/billing/crontab`,
		Sections: []cmd.Section{
			{Heading: cmd.Common, Names: "check zone data listen mail-to"},
			{Heading: "reading the crontab:", Names: "format dialect source user"},
			{Heading: "running commands:", Names: "concurrency grace keep-env log-stdout retention"},
		},
		Flags: flags.Merge(slices.Concat([]flags.Flag{
			flags.Bool("check", "Only validate FILE and print how its lines are read; needs no server"),
			flags.String("source", "`NAME` under which the jobs are stored; hosts with the same name share the work").
				DefaultText("local; required with --addr"),
			flags.String("format", "`FORMAT` of the file: crontab, or system-crontab with a user in each line (default: detected)"),
			flags.String("dialect", "`DIALECT` of the cron expressions: standard, quartz or eventbridge").Alias("cron-dialect"),
			flags.String("zone", "Time `ZONE` of the lines without CRON_TZ, such as Europe/Berlin (default: the host's)"),
			flags.String("user", "Run the lines that name no user as this `USER` (default: the current user)"),
			flags.Bool("keep-env", "Pass this process's environment to the commands, as is usual in a container"),
			flags.Duration("retention", "`DURATION` for which the history of runs is kept").Default(30 * 24 * time.Hour),
			flags.Int("concurrency", "Run up to `N` commands at once").Default(1000).Sets("concurrency"),
			flags.Duration("grace", "`DURATION` that commands may keep running after the first signal").Default(20 * time.Second),
			flags.Bool("log-stdout", "Copy the commands' standard output to this process's log, like their standard error"),
			flags.LogLevel,
			flags.LogFormat,
			flags.String("addr", "Use the server at this `ADDRESS`, as host:port or a URL; separate several with commas").
				DefaultText("an embedded server").In(remote).FromEnv(),
			flags.String("tenant", "`TENANT` of the jobs").Default(connection.DefaultTenant).In(remote).FromEnv(),
		}, embeddedFlags, events.NotifierFlags()), connection.Flags(remote)),
		UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error {
			if os.Getpid() == 1 {
				return runAsInit(c.Context)
			}
			return run(c, dial)
		}),
	}
}

func run(c *cli.Context, dial connection.Dialer) error {
	switch {
	case c.Int("concurrency") < 1: // 0 would be the library's default
		return exit.Usagef(c, "--concurrency must be positive, is %d", c.Int("concurrency"))
	case c.Duration("grace") < 0:
		return exit.Usagef(c, "--grace must not be negative, is %s", c.Duration("grace"))
	}
	log, err := flags.NewLogger(c)
	if err != nil {
		return err
	}
	reload := make(chan os.Signal, 1)
	signal.Notify(reload, syscall.SIGHUP)
	defer signal.Stop(reload)
	ctx, hurry, release := worker.UntilSignals(c.Context, log, os.Interrupt, syscall.SIGTERM)
	defer release()

	settings, err := serverSettings(c)
	if err != nil {
		return err
	}
	loader, err := newLoader(c, settings.Tenant, log)
	if err != nil {
		return err
	}
	crontabs, err := newFiles(loader, c.App.Reader, c.String("user"))
	if err != nil {
		return exit.Usagef(c, "%v", err)
	}
	if c.Bool("check") {
		return checkFiles(ctx, crontabs, c.App.Writer)
	}
	w := &watcher{files: crontabs, loader: loader, reload: reload, log: log}
	first, err := w.first(ctx)
	if err != nil {
		return unlessStopped(ctx, err)
	}
	return withServer(ctx, c, settings, func(ctx context.Context, at server) (err error) {
		api, err := dial.NewClient(c, at.Settings, client.WithLogger(log), client.WithTimeout(requestTimeout),
			client.WithWarningHandler(func(w client.Warning) { log.Warn(w.Message) }))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, api.Close()) }()
		h := &handler{tenant: at.Tenant, address: at.Address(), logsStdout: c.Bool("log-stdout"), log: log}
		s := service{watcher: w, log: log.With("console", at.consoleURL())}
		s.worker = client.NewWorker(api, client.WorkerConfig{
			Queues: first.queues(loader.source), Concurrency: c.Int("concurrency"), Grace: max(c.Duration("grace"), time.Nanosecond),
			Hurry: hurry, Logger: log, QuietFailures: true, CaptureLogs: true, StuckAfter: killAfter + time.Minute,
		}, h.handle)
		if s.notifications, err = newNotifications(c, api, at, loader.source, log); err != nil {
			return err
		}
		w.refusals = s.notifications.newRefusals()
		w.publisher = newPublisher(api, loader.source, log, func(t *table) {
			s.notifications.recipients.update(t)
			h.table.Store(t)
		})
		return s.run(ctx, first)
	})
}

// unlessStopped returns the error of a step of the start, or nil if a signal has interrupted it.
func unlessStopped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// service holds the parts that run side by side.
type service struct {
	worker        *client.Worker
	watcher       *watcher
	notifications *notifications
	log           *slog.Logger
}

// run publishes the first table, and then runs the parts until ctx ends or the worker fails.
func (s service) run(ctx context.Context, first *table) error {
	if err := s.worker.Validate(); err != nil {
		return err
	}
	if err := s.watcher.publisher.start(ctx, first); err != nil {
		return unlessStopped(ctx, err)
	}
	if err := s.notifications.begin(ctx); err != nil {
		return unlessStopped(ctx, err)
	}
	loader := s.watcher.loader
	s.log.Info("running the crontab", "file", loader.name, "source", loader.source.name, "zone", loader.options.Zone)
	ctx, stop := context.WithCancel(ctx)
	var others sync.WaitGroup
	defer others.Wait()
	defer stop()
	others.Go(func() { s.watcher.run(ctx) })
	return s.notifications.sendDuring(ctx, s.worker.Run)
}
