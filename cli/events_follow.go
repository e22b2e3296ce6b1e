package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// consumerHelp is the part of the help that tail and relay share.
const consumerHelp = "The consumer is created if it does not exist; --since and --oldest apply only then. An existing consumer\n" +
	"continues from its checkpoint with its own filter, and filter flags that differ from it are an error."

func (p *program) eventsTailCommand() *cli.Command {
	return &cli.Command{
		Name: "tail", Usage: "Print events as they happen",
		Description: "Prints one line for each event until it is interrupted, and waits through outages. With -o json, each line is\n" +
			"a JSON object. With --consumer, the position is stored on the server, and each event is printed at least once.\n\n" + consumerHelp,
		Flags: withCommonFlags(append(eventFilterFlags(), eventSinceFlag("Begin at"), oldestFlag("Begin at"), cursorFlag(),
			&cli.StringFlag{Name: "consumer", Usage: "Keep the position in the consumer with this `NAME`"},
			&cli.DurationFlag{Name: "timeout", Usage: "Stop successfully after this `DURATION`", DefaultText: "never"},
		)),
		Action: func(c *cli.Context) error {
			print, err := newPrinter(c, p.stdout)
			switch {
			case err != nil:
				return err
			case c.IsSet("timeout") && c.Duration("timeout") <= 0:
				return usage(c, "--timeout must be positive")
			case c.IsSet("consumer") && c.IsSet("cursor"):
				return usage(c, "--consumer and --cursor cannot be combined")
			}
			logger := slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
			return p.following(c, logger, func(ctx context.Context, c *call) error {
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
		},
	}
}

func (p *program) eventsRelayCommand() *cli.Command {
	return &cli.Command{
		Name: "relay", Usage: "Post events to a URL in signed batches",
		Description: "Posts {\"consumer\": NAME, \"events\": [...]} to the URL, signed as by 'carillon relay'. The checkpoint moves only\n" +
			"after a 2xx status. After any other outcome the batch is sent again, with backoff, until it is accepted or\n" +
			"the consumer is reset. An event can arrive more than once; its id identifies repeats.\n\n" + consumerHelp,
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "consumer", Usage: "`NAME` of the consumer that keeps the position"},
			&cli.StringFlag{Name: "tenant", EnvVars: []string{variableOf("tenant")}, Value: defaultTenant, Usage: "Select only events of this `TENANT`"},
			eventSinceFlag("Begin at"), oldestFlag("Begin at"),
			&cli.IntFlag{Name: "batch-size", Value: 100, Usage: "Post at most `N` events in one request, up to 1000"},
			&cli.StringFlag{Name: "metrics-listen", DefaultText: "disabled", Usage: "Serve Prometheus metrics at /metrics on this `ADDRESS` (host:port)"},
			&cli.StringFlag{Name: "log-level", Value: "info", Usage: "Log `LEVEL`: debug, info, warn or error"},
			&cli.StringFlag{Name: "log-format", Value: "text", Usage: "Log `FORMAT`: text or json"},
		}, eventFilterFlags(), relayFlags(), serverFlags("connection:")),
		Action: func(c *cli.Context) error {
			logger, err := newLogger(p.stderr, c.String("log-format"), c.String("log-level"))
			switch size := c.Int("batch-size"); {
			case err != nil:
				return usage(c, "%s", err)
			case !c.IsSet("consumer"):
				return usage(c, "--consumer is missing")
			case size < 1 || size > maxEventPage:
				return usage(c, "--batch-size must be 1 to %d, is %d", maxEventPage, size)
			}
			r, err := newRelay(c, logger)
			if err != nil {
				return err
			}
			defer r.Close()
			return p.following(c, logger, func(ctx context.Context, c *call) error {
				return withMetrics(c.String("metrics-listen"), r.Collectors(), func() error {
					return consume(ctx, c, client.ConsumerConfig{BatchSize: c.Int("batch-size"), Logger: logger}, r.EventHandler(c.String("consumer")))
				})
			})
		},
	}
}

// following connects and runs the action of a command that follows the event stream. Unlike that of a clientCommand, the action
// has no deadline and no printer. An interrupt is its normal end.
func (p *program) following(c *cli.Context, logger *slog.Logger, action func(context.Context, *call) error) error {
	if err := checkArguments(c, ""); err != nil {
		return err
	}
	server, err := p.resolveConnection(c)
	if err != nil {
		return err
	}
	api, err := p.newClient(c, server, client.WithLogger(logger))
	if err != nil {
		return err
	}
	call := &call{Context: c, client: api, tenant: server.Tenant}
	if err = resolveRelativeTimes(c.Context, call); err == nil {
		err = withFlagNames(c.Command, action(c.Context, call))
	}
	return errors.Join(err, api.Close())
}

// consume runs the consumer that --consumer names until ctx ends.
func consume(ctx context.Context, c *call, config client.ConsumerConfig, handle client.EventHandler) error {
	req, err := readRequest(c)
	if err != nil {
		return err
	}
	config.Name, config.Filter, config.Start = c.String("consumer"), req.GetFilter(), req.GetStart()
	if !tenantOnCommandLine(c) && !slices.ContainsFunc([]string{"all-tenants", "queue", "job", "type"}, c.IsSet) {
		// The default tenant selects events for a new consumer, but must not conflict with the filter of an existing one.
		stored, err := c.client.GetEventConsumer(ctx, &carillonv1.GetEventConsumerRequest{Name: config.Name})
		switch {
		case err == nil:
			config.Filter = stored.GetFilter()
		case !errors.Is(err, client.ErrNotFound):
			return err
		}
	}
	config.Logger.Info("consuming events", "consumer", config.Name, "filter", eventFilterText(config.Filter))
	err = client.NewConsumer(c.client, config, handle).Run(ctx)
	if errors.Is(err, client.ErrCursorExpired) {
		return fmt.Errorf("%w; to continue with the events that are left, run: %s", err, suggest("events consumers reset --oldest", config.Name))
	}
	return err
}

// tailWait is how long each poll of tail waits at the server.
const tailWait = 30 * time.Second

// tailEvents passes events to handle until ctx ends, without a stored checkpoint. Only its first call must succeed; that call does not
// wait, so that the starting position is fixed before a retry could move it.
func tailEvents(ctx context.Context, c *call, logger *slog.Logger, handle client.EventHandler) error {
	req, err := readRequest(c)
	if err != nil {
		return err
	}
	req.PageSize = maxEventPage
	for {
		page, err := c.client.ReadEvents(ctx, req)
		switch started := req.Wait != nil; {
		case err == nil:
			if err := handle(ctx, page.GetEvents()); err != nil {
				return err
			}
			req.Cursor, req.Start, req.Wait = page.GetCursor(), nil, durationpb.New(tailWait)
		case started && ctx.Err() != nil:
			return nil
		case started && exitCode(ctx, err) == exitUnavailable:
			logger.Warn("cannot read events; still trying", "error", err)
			select {
			case <-ctx.Done():
			case <-time.After(time.Second):
			}
		default:
			return err
		}
	}
}

// printEventLines prints one line for each event, in a single write. Its error stops a consumer, since the output is gone.
func printEventLines(p *printer, events []*client.Event) error {
	var lines bytes.Buffer
	for _, e := range events {
		if p.json {
			body, err := protojson.Marshal(e)
			if err = errors.Join(err, json.Compact(&lines, body)); err != nil {
				return client.NonRetryable(fmt.Errorf("encode event %s: %w", e.GetId(), err))
			}
		} else {
			row := eventRow(e)
			lines.WriteString(escape(fmt.Sprintf("%-24s  %-16s  %s", row[0], row[1], strings.Join(row[2:], "  "))))
		}
		lines.WriteByte('\n')
	}
	if _, err := lines.WriteTo(p.w); err != nil {
		return client.NonRetryable(fmt.Errorf("print events: %w", err))
	}
	return nil
}
