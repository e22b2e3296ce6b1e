// Package cli implements the carillon command. It turns flags and files into calls of the client library or into a node's
// configuration, and prints the responses as tables or JSON. All decisions about jobs are left to the server.
//
// Run is the only entry point, and main calls it once. Run waits for the goroutines and processes that it starts.
//
// To add a command that calls a server, wrap it in program.clientCommand and add its example to examples.go. Print text that
// comes from a server or a file only through the helpers in escape.go.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node"
)

// program holds the standard streams of one invocation. Its methods build the commands and implement their actions. Its fields
// do not change while a command runs; actions that write from several goroutines do their own locking.
type program struct {
	// name is the name by which the program was invoked.
	name           string
	stdin          io.Reader
	stdout, stderr io.Writer
	// transport replaces the network in tests. It is nil otherwise.
	transport connect.HTTPClient
}

// Run runs the command line in args, whose first element is the program's name, and returns the exit code. The codes are listed
// in docs/reference/cli.md. Cancelling ctx interrupts the command.
func Run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	p := &program{name: "carillon", stdin: stdin, stdout: stdout, stderr: stderr}
	if len(args) > 0 {
		p.name = args[0]
	}
	return p.run(ctx, args)
}

func (p *program) run(ctx context.Context, args []string) int {
	app := p.app()
	err := app.RunContext(ctx, arrange(app, args))
	if err == nil {
		return exitOK
	}
	code := exitCode(ctx, err)
	lines := errorLines(err)
	if code == exitInterrupted {
		lines = interruptionLines(ctx, err)
	}
	if err.Error() != "" {
		prefix := "carillon: "
		for _, line := range lines {
			_ = printLine(p.stderr, "%s%s", prefix, line) // there is nowhere left to report a failure
			prefix = ""
		}
	}
	var usage *usageError
	if errors.As(err, &usage) && usage.command != "" {
		fmt.Fprintf(p.stderr, "See '%s --help'.\n", usage.command)
	}
	if hint := nextStep(err); hint != "" && code != exitInterrupted {
		fmt.Fprintln(p.stderr, hint)
	}
	return code
}

func (p *program) app() *cli.App {
	app := &cli.App{
		Name:                      "carillon",
		Usage:                     "A distributed job scheduler in one binary",
		Version:                   node.Version,
		EnableBashCompletion:      true,
		DisableSliceFlagSeparator: true,
		Reader:                    p.stdin,
		Writer:                    p.stdout,
		ErrWriter:                 p.stderr,
		// Run prints errors and chooses the exit code.
		ExitErrHandler: func(*cli.Context, error) {},
		Commands: slices.Concat([]*cli.Command{
			p.serveCommand(),
			p.demoCommand(),
			p.workCommand(),
			p.relayCommand(),
			benchCommand(),
			p.applyCommand(),
			p.jobsCommand(),
			p.scheduleCommand(),
			p.executionsCommand(),
			p.deadLettersCommand(),
			p.queuesCommand(),
			p.throughputCommand(),
			p.tenantsCommand(),
			p.pauseCommand(),
			p.clusterCommand(),
			p.clockCommand(),
		}, p.workersCommands(), p.eventsCommands(), p.backupCommands(), p.reconcileCommands(), p.convertCommands(), p.accessCommands(),
			p.auditCommands(), p.certsCommands(), p.encryptionCommands(), p.contextCommands(), []*cli.Command{
				p.versionCommand(),
				p.completionCommand(),
			}),
	}
	app.Description = withExamples("", app.Name)
	app.Action = group(app.Name)
	app.OnUsageError = onUsageError
	prepare(app.Name, app.Commands)
	p.warnOfLabelLists(app.Commands)
	return app
}

// prepare recursively adds the behaviour that all commands share: examples in the help, usage errors that point to the help, the
// checks for empty values and for an interruption, and an error for unknown subcommands.
func prepare(parent string, commands []*cli.Command) {
	for _, c := range commands {
		name := parent + " " + c.Name
		if c.OnUsageError == nil {
			c.OnUsageError = onUsageError
		}
		c.HideHelpCommand = true
		c.Description = withExamples(c.Description, name)
		c.UsageText = strings.TrimSpace(name + " [options] " + c.ArgsUsage)
		if c.Action == nil {
			c.UsageText = name + " COMMAND"
			c.Action = group(name)
		} else {
			c.Action = failingIfInterrupted(name, refusingEmpty(c.Action))
		}
		prepare(name, c.Subcommands)
	}
}

// group is the action of a command that only has subcommands.
func group(name string) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.Args().Present() {
			var known []string
			for _, command := range c.Command.Subcommands {
				known = append(known, command.Name)
			}
			typed := c.Args().First()
			return &usageError{command: name, text: fmt.Sprintf("unknown command %q%s", typed, didYouMean(typed, known))}
		}
		if c.Command.Name == "" || name == c.App.Name {
			return cli.ShowAppHelp(c)
		}
		return cli.ShowSubcommandHelp(c)
	}
}

// defaultTenant is the tenant that is used when none is given.
const defaultTenant = "default"

// defaultTimeout is the default of --timeout. It is short because the commands are mostly used interactively.
const defaultTimeout = 10 * time.Second

// connectionFlags returns the flags of every command that calls a server.
func connectionFlags() []cli.Flag {
	return append(serverFlags("common:"),
		&cli.StringFlag{
			Name: "tenant", EnvVars: []string{"CARILLON_TENANT"}, Value: defaultTenant, Category: "common:",
			Usage: "`TENANT` to operate on",
		},
		&cli.DurationFlag{
			Name: "timeout", Value: defaultTimeout, Category: "common:",
			Usage: "Timeout for the command, as a `DURATION` that includes retries",
		},
		&cli.StringFlag{
			Name: "output", Aliases: []string{"o"}, Value: "table", Category: "common:",
			Usage: "Output `FORMAT`: table or json",
		},
	)
}

// call holds what the action of a clientCommand needs: the parsed flags, a client, a printer and the tenant. It is valid until
// the action returns.
type call struct {
	*cli.Context
	client *client.Client
	print  *printer
	tenant string
	// warn prints a warning about one of many items, limited like those from the server.
	warn func(client.Warning)
	// stale and maxStaleness are the flags of a readCommand.
	stale        bool
	maxStaleness *durationpb.Duration
}

// clientCommand completes c as a command that calls a server. It adds the connection flags, checks the arguments against
// c.ArgsUsage, resolves relative times, and runs action with a context that expires after --timeout. Field names in the server's
// errors are replaced with the corresponding flags.
func (p *program) clientCommand(c cli.Command, action func(context.Context, *call) error) *cli.Command {
	c.Flags = withCommonFlags(c.Flags)
	c.Action = func(ctx *cli.Context) error {
		if err := checkArguments(ctx, c.ArgsUsage); err != nil {
			return err
		}
		p.warnOfCommandTimeout(ctx)
		print, err := newPrinter(ctx, p.stdout)
		if err != nil {
			return err
		}
		server, err := p.resolveConnection(ctx)
		if err != nil {
			return err
		}
		api, err := p.connect(ctx, server)
		if err != nil {
			return err
		}
		timed, cancel := context.WithTimeout(ctx.Context, ctx.Duration("timeout"))
		defer cancel()
		call := &call{Context: ctx, client: api, print: print, tenant: server.Tenant, warn: p.warningPrinter()}
		if err = resolveRelativeTimes(timed, call); err == nil {
			err = withFlagNames(ctx.Command, action(timed, call))
		}
		return errors.Join(err, api.Close())
	}
	return &c
}

func (p *program) connect(c *cli.Context, server connection) (*client.Client, error) {
	if c.Duration("timeout") <= 0 {
		return nil, usage(c, "--timeout must be positive")
	}
	notices := slog.New(&retryNotice{w: p.stderr, timeout: c.Duration("timeout")})
	return p.newClient(c, server, client.WithTimeout(c.Duration("timeout")), client.WithLogger(notices), client.WithWarningHandler(p.warningPrinter()))
}
