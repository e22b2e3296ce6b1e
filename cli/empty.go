package cli

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// emptyAllowed lists the string flags for which an empty value means "none" or "the default" and selects nothing. All other string
// flags refuse it: the API reads an empty field as an absent one, so a script's unset variable would widen a filter, pick the
// default tenant or server, or drop the identity that makes a retry safe.
var emptyAllowed = []string{
	"payload", "payload-ref", "content-type", "fairness-key", "reason", "by",
	"catch-up", "overlap", "gap", "repeat", "resume", "rule", "exclude-weekdays", "metrics-listen",
}

// refusingEmpty returns an action that checks for empty flags and arguments before it runs action.
func refusingEmpty(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		for _, f := range c.Command.Flags {
			if isEmpty(c, f) && !mayBeEmpty(c.Command, f.Names()[0]) {
				return usage(c, "%s is empty; give it a value, or leave it out", flagSources(f))
			}
		}
		args, name := c.Args().Slice(), strings.Trim(c.Command.ArgsUsage, "[.]")
		if strings.HasPrefix(name, "-- ") { // only the program's name is checked, not its arguments
			args, name = args[:min(1, len(args))], "CMD"
		}
		if name != "" && slices.Contains(args, "") {
			return usage(c, "%s is empty; give it a value", name)
		}
		return action(c)
	}
}

// isEmpty reports whether f was given an empty string, on the command line or in the environment.
func isEmpty(c *cli.Context, f cli.Flag) bool {
	name := f.Names()[0]
	switch f.(type) {
	case *cli.StringFlag:
		value := c.String(name)
		if name == "addr" { // the client reads a blank address as the default one
			value = strings.TrimSpace(value)
		}
		return c.IsSet(name) && value == ""
	case *cli.StringSliceFlag:
		return slices.Contains(c.StringSlice(name), "")
	}
	return false
}

func mayBeEmpty(c *cli.Command, flag string) bool {
	switch {
	case c.Name == "serve": // node.Config validates these, and empty is how a deployment template turns an option off
		return true
	case flag == "reason" && strings.Contains(c.HelpName, " dead-letters "): // a filter here, free text elsewhere
		return false
	}
	return slices.Contains(emptyAllowed, flag)
}

// flagSources names a flag and the environment variables that set it: "--tenant or CARILLON_TENANT".
func flagSources(f cli.Flag) string {
	sources := []string{dashed(f.Names()[0])}
	if documented, ok := f.(cli.DocGenerationFlag); ok {
		sources = append(sources, documented.GetEnvVars()...)
	}
	return strings.Join(sources, " or ")
}
