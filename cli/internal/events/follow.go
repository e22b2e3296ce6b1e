package events

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/worker"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/notify"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// consumerHelp is the part of the help that tail and relay share.
const consumerHelp = "The consumer is created if it does not exist; --since and --oldest apply only then. An existing consumer\n" +
	"continues from its checkpoint with its own filter, and filter flags that differ from it are an error."

func eventsTailCommand(dial connection.Dialer) *cmd.Command {
	timeout := flags.Duration("timeout", "Stop successfully after this `DURATION`").DefaultText("never")
	return &cmd.Command{
		Name: "tail", Usage: "Print events as they happen",
		Description: "Prints one line for each event until it is interrupted, and waits through outages. With -o json, each line is\n" +
			"a JSON object. With --consumer, the position is stored on the server, and each event is printed at least once.\n\n" + consumerHelp,
		Examples: `# Watch one queue.
			carillon events tail --queue mail
			# Archive all events as JSON lines, and continue where the last run stopped.
			carillon events tail --consumer archive --all-tenants -o json >> events.jsonl`,
		Flags: flags.Merge(append(eventFilterFlags, eventSinceFlag("Begin at"), oldestFlag("Begin at"), cursorFlag,
			flags.String("consumer", "Keep the position in the consumer with this `NAME`"),
			timeout,
		), cmd.CommonFlags(timeout)),
		UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error {
			print, err := flags.NewPrinter(c)
			switch {
			case err != nil:
				return err
			case c.IsSet("timeout") && c.Duration("timeout") <= 0:
				return exit.Usagef(c, "--timeout must be positive")
			case c.IsSet("consumer") && c.IsSet("cursor"):
				return exit.Usagef(c, "--consumer and --cursor cannot be combined")
			}
			logger := output.NoticesOf(c).Logger(slog.LevelWarn)
			return following(c, dial, logger, func(ctx context.Context, c *cmd.Call) error {
				if c.IsSet("timeout") {
					var stop context.CancelFunc
					ctx, stop = context.WithCancel(ctx) // not a deadline, which would end calls and retries a little early
					defer stop()
					defer time.AfterFunc(c.Duration("timeout"), stop).Stop()
				}
				handle := func(_ context.Context, events []*client.Event) error { return printEventLines(print, events) }
				if c.IsSet("consumer") {
					return consume(ctx, c, client.ConsumerConfig{BatchSize: maxEventPage, Logger: logger}, handle)
				}
				return tailEvents(ctx, c, logger, handle)
			})
		}),
	}
}

func eventsRelayCommand(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "relay", Usage: "Post events to a URL in signed batches",
		Description: "Posts {\"consumer\": NAME, \"events\": [...]} to the URL, signed as by 'carillon relay'. The checkpoint moves only\n" +
			"after a 2xx status. After any other outcome the batch is sent again, with backoff, until it is accepted or\n" +
			"the consumer is reset. An event can arrive more than once; its id identifies repeats.\n\n" + consumerHelp,
		Examples: `# Notify a service of dead letters and missed runs.
			carillon events relay --consumer alerts --all-tenants --type dead,skipped,expired --group-skipped 1h \
			--url https://ops.example/hooks/carillon --secret-file alerts.secret`,
		Sections: []cmd.Section{
			{Heading: cmd.Common, Names: "consumer url secret-file type"},
			{Heading: "selecting events:", Names: "tenant all-tenants queue job since oldest"},
			{Heading: "requests:", Names: "batch-size group-skipped timeout allow-private max-redirects max-retry-after"},
		},
		Flags: slices.Concat([]flags.Flag{
			flags.String("consumer", "`NAME` of the consumer that keeps the position"),
			tenantFlag, eventSinceFlag("Begin at"), oldestFlag("Begin at"),
			flags.Int("batch-size", "Post at most `N` events in one request, up to 1000").Default(100),
			flags.Duration("group-skipped", "Combine a job's repeated skipped events into one per `DURATION`").DefaultText("post each one"),
			stateDirFlag,
			flags.String("metrics-listen", "Serve Prometheus metrics at /metrics on this `ADDRESS` (host:port)").DefaultText("disabled").AllowEmpty(),
			flags.LogLevel,
			flags.LogFormat,
		}, eventFilterFlags, worker.RelayFlags(), connection.Flags(flags.ConnectionHeading)),
		UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error {
			logger, err := flags.NewLogger(c)
			switch size := c.Int("batch-size"); {
			case err != nil:
				return err
			case !c.IsSet("consumer"):
				return exit.Usagef(c, "--consumer is missing")
			case size < 1 || size > maxEventPage:
				return exit.Usagef(c, "--batch-size must be 1 to %d, is %d", maxEventPage, size)
			case c.IsSet("group-skipped") && c.Duration("group-skipped") <= 0:
				return exit.Usagef(c, "--group-skipped must be positive, is %s", c.Duration("group-skipped"))
			}
			r, err := worker.NewRelay(c, logger)
			if err != nil {
				return err
			}
			defer r.Close()
			return following(c, dial, logger, func(ctx context.Context, c *cmd.Call) error {
				return worker.WithMetrics(c.String("metrics-listen"), r.Collectors(), func() error {
					return relayEvents(ctx, c, logger, r.EventHandler(c.String("consumer")))
				})
			})
		}),
	}
}

// relayEvents runs the consumer of events relay, which passes its batches to post.
func relayEvents(ctx context.Context, c *cmd.Call, logger *slog.Logger, post client.EventHandler) error {
	config := client.ConsumerConfig{BatchSize: c.Int("batch-size"), Logger: logger}
	if !c.IsSet("group-skipped") {
		return consume(ctx, c, config, post)
	}
	dir, err := NotifierStateDir(c.Context, "")
	if err != nil {
		return err
	}
	grouper, err := notify.NewSkipGrouper(inBatches(config.BatchSize, post), c.Duration("group-skipped"), dir, c.String("consumer"))
	if err != nil {
		return c.Usagef("--%s", err)
	}
	defer grouper.Start(ctx, logger)()
	return consume(ctx, c, config, grouper.Handle)
}

// inBatches returns a handler that passes at most size events at a time to next.
func inBatches(size int, next client.EventHandler) client.EventHandler {
	return func(ctx context.Context, events []*client.Event) error {
		for batch := range slices.Chunk(events, size) {
			if err := next(ctx, batch); err != nil {
				return err
			}
		}
		return nil
	}
}

// following connects and runs the action of a command that follows the event stream. Unlike a cmd.Remote action, it
// has no deadline and no printer. An interrupt is its normal end.
func following(c *cli.Context, dial connection.Dialer, logger *slog.Logger, action func(context.Context, *cmd.Call) error) error {
	server, err := connection.Resolve(c)
	if err != nil {
		return err
	}
	api, err := dial.NewClient(c, server, client.WithLogger(logger))
	if err != nil {
		return err
	}
	call := &cmd.Call{Context: c, Client: api, Tenant: server.Tenant}
	if err = cmd.ResolveRelativeTimes(c.Context, call, eventSinceFlag("Begin at")); err == nil {
		err = action(c.Context, call)
	}
	return errors.Join(err, api.Close())
}

// consume runs the consumer that --consumer names until ctx ends.
func consume(ctx context.Context, c *cmd.Call, config client.ConsumerConfig, handle client.EventHandler) error {
	req, err := readRequest(c)
	if err != nil {
		return err
	}
	config.Name, config.Filter, config.Start = c.String("consumer"), req.GetFilter(), req.GetStart()
	if !tenantOnCommandLine(c) && !slices.ContainsFunc([]string{"all-tenants", "queue", "job", "type"}, c.IsSet) {
		// The default tenant selects events for a new consumer, but must not conflict with the filter of an existing one.
		stored, err := c.Client.GetEventConsumer(ctx, &carillonv1.GetEventConsumerRequest{Name: config.Name})
		switch {
		case err == nil:
			config.Filter = stored.GetFilter()
		case !errors.Is(err, client.ErrNotFound):
			return err
		}
	}
	config.Logger.Info("consuming events", "consumer", config.Name, "filter", eventFilterText(config.Filter))
	err = client.NewConsumer(c.Client, config, handle).Run(ctx)
	if errors.Is(err, client.ErrCursorExpired) {
		return fmt.Errorf("%w; to continue with the events that are left, run: %s", err, output.Suggest("events consumers reset --oldest", config.Name))
	}
	return err
}

// tailWait is how long each poll of tail waits at the server.
const tailWait = 30 * time.Second

// tailEvents passes events to handle until ctx ends, without a stored checkpoint. Only its first call must succeed; that call does not
// wait, so that the starting position is fixed before a retry could move it.
func tailEvents(ctx context.Context, c *cmd.Call, logger *slog.Logger, handle client.EventHandler) error {
	req, err := readRequest(c)
	if err != nil {
		return err
	}
	req.PageSize = maxEventPage
	for {
		page, err := c.Client.ReadEvents(ctx, req)
		switch started := req.Wait != nil; {
		case err == nil:
			if err := handle(ctx, page.GetEvents()); err != nil {
				return err
			}
			req.Cursor, req.Start, req.Wait = page.GetCursor(), nil, durationpb.New(tailWait)
		case started && ctx.Err() != nil:
			return nil
		case started && exit.Code(ctx, err) == exit.Unavailable:
			logger.Warn("cannot read events; still trying", "error", err)
			_ = connection.Sleep(ctx, time.Second) // the next call notices an interruption
		default:
			return err
		}
	}
}

// printEventLines prints one line for each event, in a single write. Its error stops a consumer, since the output is gone.
func printEventLines(p *output.Printer, events []*client.Event) error {
	var lines bytes.Buffer
	for _, e := range events {
		if p.JSON {
			line, err := output.JSONLine(e)
			if err != nil {
				return client.NonRetryable(fmt.Errorf("encode event %s: %w", e.GetId(), err))
			}
			lines.Write(line)
		} else {
			row := eventRow(e)
			lines.WriteString(output.Escape(fmt.Sprintf("%-24s  %-16s  %s", row[0], row[1], strings.Join(row[2:], "  "))) + "\n")
		}
	}
	if _, err := lines.WriteTo(p.Out); err != nil {
		return client.NonRetryable(fmt.Errorf("print events: %w", err))
	}
	return nil
}
