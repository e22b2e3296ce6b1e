package cmd

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

const completionFlag = "--generate-bash-completion"

// Arrange moves flags in front of positional arguments, where the parser expects them, so that "jobs get ID -o json" and "-o
// json jobs get ID" work like "jobs get -o json ID". Everything after "--" is positional. For a command that runs a program, so
// is everything from the program's name on, because those flags belong to the program.
func Arrange(app *cli.App, args []string) []string {
	if len(args) < 2 || args[len(args)-1] == completionFlag {
		return args
	}
	out := []string{args[0]}
	commands, flags, runsProgram := app.Commands, slices.Concat(flags.Build(CommonFlags(timeoutFlag)), app.Flags), false
	var options, positional []string
	wantsHelp := false
	for i := 1; i < len(args); i++ {
		arg := args[i]
		switch {
		case arg == "--":
			positional = append(positional, args[i+1:]...)
			i = len(args)
		case len(arg) > 1 && arg[0] == '-':
			if i+1 < len(args) && mayTakeValue(flags, arg) && isNumber(args[i+1]) {
				i++
				arg += "=" + args[i]
			}
			if name, value, ok := strings.Cut(arg, "="); ok {
				arg = name + "=" + parserValue(flags, name, value)
			}
			options = append(options, arg)
			wantsHelp = wantsHelp || arg == "--help" || arg == "-h"
			if i+1 < len(args) && takesValue(flags, arg) {
				i++
				options = append(options, parserValue(flags, arg, args[i]))
			}
		default:
			if arg == "help" && commands != nil && len(positional) == 0 {
				// "help jobs create" and "jobs help create" are "jobs create --help".
				options, wantsHelp = append(options, "--help"), true
				continue
			}
			if runsProgram {
				positional = args[i:]
				i = len(args)
				continue
			}
			command := find(commands, arg)
			if command == nil && len(commands) > 0 && len(positional) == 0 && arg != "h" && areKnown(flags, options) {
				return append(out, arg) // so that the parser reports the unknown command, and not one of its flags
			}
			if command == nil || len(positional) > 0 {
				positional = append(positional, arg)
				continue
			}
			out = append(out, arg)
			commands, flags = command.Subcommands, slices.Concat(command.Flags, flags)
			runsProgram = strings.HasPrefix(command.ArgsUsage, "-- ")
		}
	}
	out = append(out, options...)
	if wantsHelp && len(commands) == 0 {
		return out // the parser would take an argument for a help topic
	}
	if slices.ContainsFunc(positional, func(s string) bool { return len(s) > 1 && s[0] == '-' }) {
		out = append(out, "--")
	}
	return append(out, positional...)
}

// FlagWrapper is a flag that accepts more forms of a value than the flag that it wraps, such as sizes for a number of bytes.
type FlagWrapper interface {
	cli.DocGenerationFlag
	Unwrap() cli.Flag
	// Parse checks a value, and returns it in the form that the wrapped flag reads.
	Parse(text string) (string, error)
}

// parserValue rewrites the value of a number or duration flag for package flag, which would read 010 as octal and does not know
// days. An invalid value is left for the parser to report.
func parserValue(flags []cli.Flag, arg, value string) string {
	name := strings.TrimLeft(arg, "-")
	i := slices.IndexFunc(flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
	if i < 0 {
		return value
	}
	switch f := flags[i].(type) {
	case FlagWrapper:
		if parsed, err := f.Parse(value); err == nil && f.TakesValue() {
			return parsed
		}
	case *cli.IntFlag, *cli.Int64Flag, *cli.UintFlag, *cli.Uint64Flag, *cli.IntSliceFlag, *cli.Int64SliceFlag, *cli.UintSliceFlag, *cli.Uint64SliceFlag:
		return userinput.Decimal(value)
	case *cli.DurationFlag:
		if _, err := time.ParseDuration(value); err == nil {
			return value
		}
		if d, err := userinput.ParseDuration(value); err == nil {
			return d.String()
		}
	}
	return value
}

func find(commands []*cli.Command, name string) *cli.Command {
	for _, c := range commands {
		if c.HasName(name) {
			return c
		}
	}
	return nil
}

// areKnown reports whether options has only requests for help, and flags of the list with their values.
func areKnown(flags []cli.Flag, options []string) bool {
	return !slices.ContainsFunc(options, func(option string) bool {
		name, _, _ := strings.Cut(strings.TrimLeft(option, "-"), "=")
		return strings.HasPrefix(option, "-") && name != "help" && name != "h" &&
			!slices.ContainsFunc(flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
	})
}

// takesValue reports whether the value of the flag in arg is the next argument.
func takesValue(flags []cli.Flag, arg string) bool {
	name := strings.TrimLeft(arg, "-")
	if strings.Contains(name, "=") {
		return false
	}
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			documented, ok := f.(cli.DocGenerationFlag)
			return ok && documented.TakesValue() && !isOptional(f)
		}
	}
	return false
}

// mayTakeValue reports whether the flag in arg takes an optional number as its value.
func mayTakeValue(flags []cli.Flag, arg string) bool {
	name := strings.TrimLeft(arg, "-")
	return slices.ContainsFunc(flags, func(f cli.Flag) bool { return isOptional(f) && slices.Contains(f.Names(), name) })
}

func isOptional(f cli.Flag) bool {
	generic, ok := f.(*cli.GenericFlag)
	if !ok {
		return false
	}
	_, ok = generic.Value.(interface{ IsBoolFlag() bool })
	return ok
}

func isNumber(s string) bool {
	_, err := strconv.ParseUint(s, 10, 32)
	return err == nil
}
