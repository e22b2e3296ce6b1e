package cli

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/client"
)

// exampleCommand matches an invocation in an example, up to a redirection, a pipe or the end of a process substitution.
var exampleCommand = regexp.MustCompile(`(?m)(?:^ *|<\()(carillon [^>|)\n]*)`)

// walkCommands calls visit with each command below parent and its full name.
func walkCommands(parent string, commands []*cli.Command, visit func(name string, c *cli.Command)) {
	for _, c := range commands {
		visit(parent+" "+c.Name, c)
		walkCommands(parent+" "+c.Name, c.Subcommands, visit)
	}
}

// parseExample parses a command line without running it, and returns the full name of the command that it selects.
func parseExample(t *testing.T, line string) (selected string) {
	t.Helper()
	app := newApp("carillon", client.New)
	app.Writer, app.ErrWriter = io.Discard, io.Discard
	walkCommands(app.Name, app.Commands, func(name string, c *cli.Command) {
		if len(c.Subcommands) == 0 {
			c.Action = func(ctx *cli.Context) error {
				selected = name
				return cmd.CheckArguments(ctx, strings.TrimPrefix(c.ArgsUsage, "-- "))
			}
		}
	})
	if err := app.RunContext(t.Context(), cmd.Arrange(app, words(line))); err != nil || selected == "" {
		t.Errorf("%q is not a valid command line: %v", line, err)
	}
	return selected
}

func TestEveryCommandHasAValidExample(t *testing.T) {
	app := newApp("carillon", client.New)
	descriptions := map[string]string{app.Name: app.Description}
	walkCommands(app.Name, app.Commands, func(name string, c *cli.Command) { descriptions[name] = c.Description })
	for name, description := range descriptions {
		_, text, _ := strings.Cut(description, "Examples:\n")
		found := false
		for _, match := range exampleCommand.FindAllStringSubmatch(strings.ReplaceAll(text, "\\\n", ""), -1) {
			found = strings.HasPrefix(parseExample(t, match[1])+" ", name+" ") || found
		}
		if !found {
			t.Errorf("the help of %q has no example of that command", name)
		}
	}
}
