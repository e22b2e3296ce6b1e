package cmd

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/warning"
)

// defaultTimeout is the default of --timeout. It is short because the commands are mostly used interactively.
const defaultTimeout = 10 * time.Second

// remoteHeading is the heading of CommonFlags in the help.
const remoteHeading = "connection and output:"

var timeoutFlag = flags.Duration("timeout", "Timeout for the command, as a `DURATION` that includes retries")

// CommonFlags returns the flags of every command that calls a server, with the given form of --timeout.
func CommonFlags(timeout flags.Flag) []flags.Flag {
	tenant := flags.String("tenant", "`TENANT` to operate on").Default(connection.DefaultTenant).FromEnv()
	return append(connection.Flags(remoteHeading), tenant.In(remoteHeading), timeout.In(remoteHeading), flags.Output.In(remoteHeading))
}

// Call holds what a Remote action receives: the parsed flags, a client, a printer and the tenant. It is valid until the action returns.
type Call struct {
	*cli.Context
	// Server has the settings from which Client was created.
	Server connection.Settings
	Client *client.Client
	Print  *output.Printer
	Tenant string
	// Stale and MaxStaleness are set for a Read action.
	Stale        bool
	MaxStaleness *durationpb.Duration
	// isWithheld is set once a response has been redacted because the audit log is unavailable.
	isWithheld atomic.Bool
	// muted has the codes of the warnings that are not printed.
	muted sync.Map
}

// Remote is an action that calls a server. Its command gets the common flags. It runs with relative times resolved, and with a
// context that expires after --timeout.
type Remote func(context.Context, *Call) error

func (a Remote) bind(d *Command, dial connection.Dialer) ([]flags.Flag, cli.ActionFunc) {
	timeout := timeoutFlag.Default(cmp.Or(d.Timeout, defaultTimeout))
	if d.TimeoutPerRequest {
		timeout.Usage = "Timeout for each request, as a `DURATION` that includes retries"
	}
	return CommonFlags(timeout), func(parsed *cli.Context) error {
		c, err := newCall(parsed, dial)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(parsed.Context, c.Duration("timeout"))
		defer cancel()
		if err = ResolveRelativeTimes(ctx, c, d.Flags...); err == nil {
			if d.TimeoutPerRequest {
				ctx = parsed.Context
			}
			err = a(ctx, c)
		}
		return errors.Join(err, c.Client.Close())
	}
}

func newCall(c *cli.Context, dial connection.Dialer) (*Call, error) {
	print, err := flags.NewPrinter(c)
	if err != nil {
		return nil, err
	}
	server, err := connection.Resolve(c)
	if err != nil {
		return nil, err
	}
	timeout := c.Duration("timeout")
	if timeout <= 0 {
		return nil, exit.Usagef(c, "--timeout must be positive")
	}
	call, printWarning := &Call{Context: c, Server: server, Print: print, Tenant: server.Tenant}, print.WarningHandler()
	warn := func(w client.Warning) {
		if w.Code == warning.PayloadWithheld {
			call.isWithheld.Store(true)
		}
		if _, isMuted := call.muted.Load(w.Code); !isMuted {
			printWarning(w)
		}
	}
	call.Client, err = dial.NewClient(c, server, client.WithTimeout(timeout), client.WithWarningHandler(warn),
		client.WithLogger(slog.New(&retryNotice{w: print.Err, timeout: timeout})))
	return call, err
}

// MuteWarning stops printing the server's warnings with a code, for a command that makes up for what they report.
func (c *Call) MuteWarning(code string) { c.muted.Store(code, true) }

// WhyHidden gives the reason for the redacted fields in the responses so far.
func (c *Call) WhyHidden() string {
	if c.isWithheld.Load() {
		return "withheld while the audit log is unavailable"
	}
	return "needs permission to read payloads"
}

// Read is a Remote action that can use stale reads. Its command also gets --stale and --max-staleness, which the action must copy
// from the Call into its requests. The age of the data is reported on standard error.
type Read func(context.Context, *Call) error

func (a Read) bind(d *Command, dial connection.Dialer) ([]flags.Flag, cli.ActionFunc) {
	common, action := Remote(a.run).bind(d, dial)
	return append([]flags.Flag{
		flags.Bool("stale", "Read from the node's own replicas, which may miss recent changes, and print their age"),
		flags.String("max-staleness", "Like --stale, but ask the leader if a replica is older than this `DURATION`").Sets("max_staleness"),
	}, common...), action
}

func (a Read) run(ctx context.Context, c *Call) (err error) {
	if c.MaxStaleness, err = flags.ReadDuration(c.Context, "max-staleness"); err != nil {
		return err
	}
	if c.Stale = c.Bool("stale"); !c.Stale && c.MaxStaleness == nil {
		return a(ctx, c)
	}
	ctx, staleness := client.TrackStaleness(ctx)
	if err = a(ctx, c); err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	text := "unknown"
	if age, isKnown := staleness.Age(); isKnown {
		text = age.String()
	}
	return cmp.Or(err, c.Print.Notef("Staleness: %s", text))
}

// Usagef returns an error that reports an invalid command line.
func (c *Call) Usagef(format string, args ...any) error {
	return exit.Usagef(c.Context, format, args...)
}

// PageSize returns one more than --limit, to detect further results, or the largest page size for a large or absent limit.
func (c *Call) PageSize() int32 {
	if limit := c.Int("limit"); limit > 0 && limit < 1000 {
		return int32(limit) + 1
	}
	return 1000
}

// List prints items up to --limit, as output.List does, and a note if there are more.
func List[T proto.Message](c *Call, name string, items iter.Seq2[T, error], header []string, row func(T) []string) error {
	return ListNamed(c, name, items, header, output.Names[T]{}, row)
}

// ListNamed is List with a column of names.
func ListNamed[T proto.Message](c *Call, name string, items iter.Seq2[T, error], header []string, names output.Names[T], row func(T) []string) error {
	more, err := output.ListNamed(c.Print, name, items, c.Int("limit"), header, names, row)
	if err != nil {
		return err
	}
	return c.PrintTruncated(more)
}

// PrintTruncated prints a note on standard error if --limit has cut off a list.
func (c *Call) PrintTruncated(more bool) error {
	if !more {
		return nil
	}
	return c.Print.Notef("There are more than %d results; raise --limit to see them.", c.Int("limit"))
}
