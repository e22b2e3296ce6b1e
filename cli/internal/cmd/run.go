package cmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// NewApp returns the parser for a tree of commands. It is good for one command line. If only has the words of that line, the
// commands that it does not name are just listed, without their flags and subcommands, which take milliseconds to build.
func NewApp(root *Command, version string, dial connection.Dialer, only ...string) *cli.App {
	built := root.build(root.Name, dial, only)
	return &cli.App{
		Name: root.Name, Usage: root.Usage, Version: version, Description: built.Description,
		Commands: built.Subcommands, Action: built.Action, OnUsageError: onUsageError,
		EnableBashCompletion: true, DisableSliceFlagSeparator: true, Metadata: map[string]any{rootKey: root},
		ExitErrHandler: func(*cli.Context, error) {}, // Run prints errors and chooses the exit code
	}
}

// Run runs a command line, prints its error if it fails, and returns the exit code.
func Run(ctx context.Context, app *cli.App, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	args = Arrange(app, args)
	app.Setup() // first, because it would replace a nil stream with the process's own
	app.Reader, app.Writer, app.ErrWriter = stdin, stdout, stderr
	prepareHelp(app, args, helpWidth(stdout))
	err := app.RunContext(ctx, args)
	if err == nil {
		return exit.OK
	}
	code := exit.Code(ctx, err)
	if exit.IsUnattended(err) {
		tryToWrite(func() { printError(ctx, stderr, err, code) })
	} else {
		printError(ctx, stderr, err, code)
	}
	return code
}

// lastWriteTimeout is how long a server that has failed waits for the reader of its log to take the error.
const lastWriteTimeout = 2 * time.Second

// tryToWrite calls write, and returns even if its pipe is full or closed. A blocked write cannot be interrupted, so it is left behind.
func tryToWrite(write func()) {
	unread := make(chan os.Signal, 1)
	signal.Notify(unread, syscall.SIGPIPE)
	defer signal.Stop(unread)
	done := make(chan struct{})
	go func() {
		defer close(done)
		write()
	}()
	select {
	case <-done:
	case <-time.After(lastWriteTimeout):
	}
}

// printError prints the error that ends a command with the given exit code, and what to do next.
func printError(ctx context.Context, stderr io.Writer, err error, code int) {
	lines := exit.Lines(err)
	if code == exit.Interrupted {
		lines = exit.InterruptionLines(ctx, err)
	}
	if err.Error() != "" {
		prefix := "carillon: "
		for _, line := range lines {
			_ = output.Linef(stderr, "%s%s", prefix, line) // there is nowhere left to report a failure
			prefix = ""
		}
	}
	var usage *exit.UsageError
	if errors.As(err, &usage) && usage.Command != "" {
		fmt.Fprintf(stderr, "See '%s --help'.\n", usage.Command)
	}
	if hint := exit.NextStep(err); hint != "" && code != exit.Interrupted {
		fmt.Fprintln(stderr, hint)
	}
}

func onUsageError(c *cli.Context, err error, _ bool) error {
	name, flags := c.App.Name, c.App.Flags
	if c.Command != nil && c.Command.HelpName != "" {
		name, flags = c.Command.HelpName, c.Command.Flags
	}
	return &exit.UsageError{Command: name, Text: parserText(err.Error(), flags)}
}

// parserText rewrites the flag parser's error messages in this program's style.
func parserText(text string, list []cli.Flag) string {
	if typed, ok := strings.CutPrefix(text, "flag provided but not defined: "); ok {
		var known []string
		for _, f := range list {
			known = append(known, flags.Dashed(f.Names()[0]))
		}
		typed = flags.Dashed(strings.TrimLeft(typed, "-"))
		return fmt.Sprintf("unknown flag %s%s", typed, flags.DidYouMean(typed, known))
	}
	if flag, ok := strings.CutPrefix(text, "flag needs an argument: "); ok {
		return flags.Dashed(strings.TrimLeft(flag, "-")) + " needs a value"
	}
	value, rest, ok := strings.Cut(strings.TrimPrefix(text, "invalid value "), " for flag -")
	flag, reason, _ := strings.Cut(rest, ": ")
	switch {
	case !ok:
		return text
	case strings.HasSuffix(reason, "value out of range"):
		return fmt.Sprintf("%s: %s is out of range", flags.Dashed(flag), value)
	case !strings.HasPrefix(reason, "parse error") && !strings.HasPrefix(reason, "strconv."): // from a number flag or a number slice flag
		return text
	}
	for _, f := range list {
		if !slices.Contains(f.Names(), flag) {
			continue
		}
		wrapper, isWrapped := f.(FlagWrapper)
		if isWrapped {
			f = wrapper.Unwrap()
		}
		if _, isDuration := f.(*cli.DurationFlag); isDuration {
			return fmt.Sprintf("%s: %s is not a duration such as 90s or 1h30m", flags.Dashed(flag), value)
		}
		if isWrapped && strings.HasSuffix(flag, "-bytes") {
			return fmt.Sprintf("%s: %s is not a size such as 2GiB, 500MB or 4096", flags.Dashed(flag), value)
		}
	}
	return fmt.Sprintf("%s: %s is not a number", flags.Dashed(flag), value)
}
