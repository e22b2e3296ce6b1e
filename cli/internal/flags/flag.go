// Package flags declares flags, reads their values and the input that they name, and links them to request fields. The command groups
// call it. Declarations are immutable, so goroutines can share them.
package flags

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

// Flag declares a flag. It is a value: its methods return changed copies, so commands can share a declaration.
type Flag struct {
	Name, Usage string
	// Relative marks a time that may also be given as an offset from the server's clock, such as +5m or -2h.
	Relative bool

	value                      any // the default, whose type is the flag's
	category, defaultText      string
	aliases, variables, fields []string
	required, allowEmpty       bool
	isExact                    bool
	read                       Reader
	check                      func(*cli.Context) error // called if the flag is set
}

func newFlag(name, usage string, value any) Flag {
	return Flag{Name: name, Usage: usage, value: value}
}

// String declares a text flag.
func String(name, usage string) Flag { return newFlag(name, usage, "") }

// Strings declares a repeatable text flag.
func Strings(name, usage string) Flag { return newFlag(name, usage, []string(nil)) }

// Bool declares a flag without a value.
func Bool(name, usage string) Flag { return newFlag(name, usage, false) }

// Int declares a flag that holds an int.
func Int(name, usage string) Flag { return newFlag(name, usage, 0) }

// Ints declares a repeatable flag that holds an int.
func Ints(name, usage string) Flag { return newFlag(name, usage, []int(nil)) }

// Uints declares a repeatable flag that holds a uint.
func Uints(name, usage string) Flag { return newFlag(name, usage, []uint(nil)) }

// Int64 declares a flag that holds an int64, or a uint32 of the API.
func Int64(name, usage string) Flag { return newFlag(name, usage, int64(0)) }

// Uint64 declares a flag that holds a uint64.
func Uint64(name, usage string) Flag { return newFlag(name, usage, uint64(0)) }

// Float declares a flag that holds a float64.
func Float(name, usage string) Flag { return newFlag(name, usage, 0.0) }

// Duration declares a flag that holds a time.Duration. A duration of the API is a String, which ReadDuration reads.
func Duration(name, usage string) Flag { return newFlag(name, usage, time.Duration(0)) }

// OptionalNumber declares a flag whose number may be left out.
func OptionalNumber(name, usage string) Flag { return newFlag(name, usage, optionalNumber{}) }

// Time declares a flag that holds an instant or an offset from now.
func Time(name, usage string) Flag {
	return Flag{Name: name, Usage: usage, Relative: true, value: ""}
}

// PastTime is like Time, but a duration without a sign counts back from now.
func PastTime(name, usage string) Flag {
	return Flag{Name: name, Usage: usage, Relative: true, value: pastTime{}}
}

// Default sets the value that the flag has unless it is given. It panics if that is not of the flag's type.
func (f Flag) Default(value any) Flag {
	if reflect.TypeOf(value) != reflect.TypeOf(f.value) {
		panic(fmt.Sprintf("the default of --%s has type %T, want %T", f.Name, value, f.value))
	}
	f.value = value
	return f
}

// Alias gives the flag a second name.
func (f Flag) Alias(name string) Flag { f.aliases = []string{name}; return f }

// DefaultText describes the default in the help.
func (f Flag) DefaultText(text string) Flag { f.defaultText = text; return f }

// ConnectionHeading is the heading of the flags that select a server and credentials. The help lists them last.
const ConnectionHeading = "connection:"

// In lists the flag under a heading in the help.
func (f Flag) In(category string) Flag { f.category = category; return f }

// FromEnv lets the environment variable that is named after the flag set it.
func (f Flag) FromEnv() Flag { f.variables = []string{Variable(f.Name)}; return f }

// WithoutEnv undoes FromEnv.
func (f Flag) WithoutEnv() Flag { f.variables = nil; return f }

// Required makes the parser insist on the flag.
func (f Flag) Required() Flag { f.required = true; return f }

// AllowEmpty accepts an empty value, for a flag where that means "none" or "the default" and selects nothing. Other text flags
// refuse it: the API reads an empty field as an absent one, so a script's unset variable would widen a filter, pick the default
// tenant or server, or drop the identity that makes a retry safe.
func (f Flag) AllowEmpty() Flag { f.allowEmpty = true; return f }

// Exact keeps the white space around each value of a repeatable flag, for names that may begin or end with it.
func (f Flag) Exact() Flag { f.isExact = true; return f }

// Sets gives the paths of the request fields that the flag stands for, such as retry.max_delay. The server's errors about
// them then name the flag, and Fill stores the flag's value in the first.
func (f Flag) Sets(paths ...string) Flag { f.fields = paths; return f }

// ReadWith makes Fill get the flag's value from read, instead of parsing it by the type of its field.
func (f Flag) ReadWith(read Reader) Flag { f.read = read; return f }

// Merge returns own, followed by the flags of common whose names own does not use.
func Merge(own, common []Flag) []Flag {
	return slices.Concat(own, slices.DeleteFunc(slices.Clone(common), func(f Flag) bool { return declares(own, f.Name) }))
}

func declares(list []Flag, name string) bool {
	return slices.ContainsFunc(list, func(f Flag) bool { return f.Name == name })
}

// Build returns the parser's form of each flag, which holds the state of one command line.
func Build(list []Flag) (built []cli.Flag) {
	for _, f := range list {
		built = append(built, f.build())
	}
	return built
}

func (f Flag) build() cli.Flag {
	name, help, in, text, env, need := f.Name, f.Usage, f.category, f.defaultText, f.variables, f.required
	switch v := f.value.(type) {
	case string:
		return &cli.StringFlag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, Value: v}
	case bool:
		return &cli.BoolFlag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, Value: v}
	case int:
		return &cli.IntFlag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, Value: v}
	case int64:
		return &cli.Int64Flag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, Value: v}
	case uint64:
		return &cli.Uint64Flag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, Value: v}
	case float64:
		return &cli.Float64Flag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, Value: v}
	case time.Duration:
		return &cli.DurationFlag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, Value: v}
	case []string:
		return &cli.StringSliceFlag{
			Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, KeepSpace: f.isExact,
		}
	case []int:
		return &cli.IntSliceFlag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need}
	case []uint:
		return &cli.UintSliceFlag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need}
	case optionalNumber:
		return &cli.GenericFlag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, Value: &v}
	case pastTime:
		return &cli.GenericFlag{Name: name, Aliases: f.aliases, Usage: help, Category: in, DefaultText: text, EnvVars: env, Required: need, Value: &v}
	}
	panic("--" + name + " has no type")
}

// Check runs the checks of the flags that are set, and rejects those that are empty without AllowEmpty.
func Check(c *cli.Context, list []Flag) (err error) {
	for _, f := range list {
		if !c.IsSet(f.Name) {
			continue
		}
		if f.check != nil {
			err = cmp.Or(err, f.check(c))
		}
		if err == nil && !f.allowEmpty && f.isEmpty(c) {
			sources := append([]string{Dashed(f.Name)}, f.variables...)
			err = exit.Usagef(c, "%s is empty; give it a value, or leave it out", strings.Join(sources, " or "))
		}
	}
	return err
}

func (f Flag) isEmpty(c *cli.Context) bool {
	switch f.value.(type) {
	case string: // the client reads a blank address as the default one
		return c.String(f.Name) == "" || f.Name == "addr" && strings.TrimSpace(c.String(f.Name)) == ""
	case []string:
		return slices.Contains(c.StringSlice(f.Name), "")
	}
	return false
}

// Dashed returns a flag's name with its leading dashes.
func Dashed(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

// Variable returns the name of the environment variable that sets a flag.
func Variable(flag string) string {
	return "CARILLON_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}
