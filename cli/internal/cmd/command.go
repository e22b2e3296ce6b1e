// Package cmd turns declarations of commands into a parser, and runs a command line. The command groups declare, and package cli
// runs. Each command line needs its own NewApp.
//
// A [Command] holds every fact about one command: its help, examples, flags, timeout and [Action]. To add one, list it among the
// Subcommands and any Sections of its group, and in docs/reference/cli.md; access/audit.go is a short model. Print text that comes from
// a server or a file only through package output.
package cmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// Command declares a command, or a group if it has Subcommands instead of an Action.
type Command struct {
	Name, Usage, Description string
	// ArgsUsage names the positional arguments, as in "ID", "[ID...]" or "-- CMD [ARG...]". Their number is checked against it,
	// unless AnyArgs leaves that to the action.
	ArgsUsage string
	AnyArgs   bool
	// Examples holds shell comments and command lines for the help. A test parses them, and requires one for every command.
	Examples    string
	Flags       []flags.Flag
	Subcommands []*Command
	// Sections group a long list of Subcommands or Flags by task in the help, with the most common first.
	Sections []Section
	// Before, if set, runs ahead of the Action and of any request.
	Before func(*cli.Context)
	Action Action
	// Timeout replaces the default of --timeout for an action that calls a server. With TimeoutPerRequest, the flag limits each
	// request, and the action's context has no deadline.
	Timeout           time.Duration
	TimeoutPerRequest bool
	// UntilStopped marks a command for which a signal can be the normal end. Any other command fails if it is interrupted, even if
	// its action returns nil, so that no partial result passes for a complete one.
	UntilStopped bool
	// Customize, if set, adjusts the parser's form of the command.
	Customize func(*cli.Command)
}

// Action is what a command does: a Remote, Read, Offline or Plain function. The type decides what the function receives.
type Action interface {
	// bind returns the flags that the action adds to the command, and the function for the parser to call.
	bind(*Command, connection.Dialer) ([]flags.Flag, cli.ActionFunc)
}

// Plain is an action that needs only the parsed command line and its standard streams.
type Plain func(*cli.Context) error

func (a Plain) bind(*Command, connection.Dialer) ([]flags.Flag, cli.ActionFunc) {
	return nil, cli.ActionFunc(a)
}

// Offline is an action that prints a result without calling a server. Its command gets --output.
type Offline func(*cli.Context, *output.Printer) error

func (a Offline) bind(*Command, connection.Dialer) ([]flags.Flag, cli.ActionFunc) {
	return []flags.Flag{flags.Output}, func(c *cli.Context) error {
		print, err := flags.NewPrinter(c)
		if err != nil {
			return err
		}
		return a(c, print)
	}
}

// build returns the parser's form of the command whose full name is path. See NewApp for only.
func (d *Command) build(path string, dial connection.Dialer, only []string) *cli.Command {
	built := &cli.Command{
		Name: d.Name, Usage: d.Usage, ArgsUsage: d.ArgsUsage, Description: strings.TrimSpace(d.Description + "\n\nExamples:"),
		HideHelpCommand: true, OnUsageError: onUsageError,
	}
	for line := range strings.Lines(d.Examples) {
		built.Description += "\n  " + strings.TrimSpace(line)
	}
	for _, sub := range d.Subcommands {
		if len(only) > 0 && !slices.Contains(only, sub.Name) {
			built.Subcommands = append(built.Subcommands, &cli.Command{Name: sub.Name, Usage: sub.Usage})
			continue
		}
		built.Subcommands = append(built.Subcommands, sub.build(path+" "+sub.Name, dial, only))
	}
	if len(d.Subcommands) > 0 {
		built.UsageText, built.Action = path+" COMMAND", group(path)
		return built
	}
	added, action := d.Action.bind(d, dial)
	all := flags.Merge(d.Flags, added)
	built.UsageText, built.Flags = strings.TrimSpace(path+" [options] "+d.ArgsUsage), flags.Build(all)
	built.Action = func(c *cli.Context) error {
		if err := cmp.Or(flags.Check(c, all), d.checkArguments(c)); err != nil {
			return err
		}
		if d.Before != nil {
			d.Before(c)
		}
		err := flags.InError(action(c), all, d.ArgsUsage)
		if d.UntilStopped {
			return err
		}
		return cmp.Or(err, c.Err())
	}
	if d.Customize != nil {
		d.Customize(built)
	}
	return built
}

// checkArguments rejects empty, missing and surplus positional arguments.
func (d *Command) checkArguments(c *cli.Context) error {
	args, name := c.Args().Slice(), strings.Trim(d.ArgsUsage, "[.]")
	if strings.HasPrefix(name, "-- ") { // only the program's name is checked, not its arguments
		args, name = args[:min(1, len(args))], "CMD"
	}
	switch {
	case name != "" && slices.Contains(args, ""):
		names := strings.Fields(name)
		return exit.Usagef(c, "%s is empty; give it a value", names[min(slices.Index(args, ""), len(names)-1)])
	case d.AnyArgs:
		return nil
	}
	return CheckArguments(c, d.ArgsUsage)
}

// CheckArguments checks the number of positional arguments against a usage string such as "ID", "ID..." or "[ID...]".
func CheckArguments(c *cli.Context, want string) error {
	names := strings.Fields(want)
	least, most := len(names), len(names)
	if n := len(names); n > 0 && strings.HasSuffix(strings.TrimSuffix(names[n-1], "]"), "...") {
		most = c.NArg()
	}
	if least > 0 && strings.HasPrefix(names[least-1], "[") {
		least--
	}
	switch {
	case c.NArg() < least:
		return exit.Usagef(c, "%s is missing", strings.TrimSuffix(names[c.NArg()], "..."))
	case c.NArg() > most:
		return exit.Usagef(c, "unexpected argument %q", c.Args().Get(most))
	}
	return nil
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
			hint := flags.DidYouMeanCommand(typed, known, c.App.Metadata[rootKey].(*Command).paths(""), name == c.App.Name)
			return &exit.UsageError{Command: name, Text: fmt.Sprintf("unknown command %q%s", typed, hint)}
		}
		if c.Command.Name == "" || name == c.App.Name {
			return cli.ShowAppHelp(c)
		}
		return cli.ShowSubcommandHelp(c)
	}
}

// paths returns the full names of all commands below d, in the order of the help.
func (d *Command) paths(prefix string) (paths []string) {
	var entries []entry
	below := map[string][]string{}
	for _, sub := range d.Subcommands {
		entries, below[sub.Name] = append(entries, entry{name: sub.Name}), sub.paths(prefix+sub.Name+" ")
	}
	if len(entries) == 0 {
		return nil // any Sections name flags
	}
	for _, e := range inSections(entries, d.Sections) {
		paths = append(append(paths, prefix+e.name), below[e.name]...)
	}
	return paths
}
