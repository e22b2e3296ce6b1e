package serve

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

const (
	configFlag = "config"
	// serveConfigVariable sets --config. CARILLON_CONFIG is taken: it names the clients' file of contexts.
	serveConfigVariable = "CARILLON_SERVE_CONFIG"
)

// pairFlags take comma-separated name=value pairs, which the configuration file may also give as a mapping or a list.
var pairFlags = []string{"peers", "locality"}

// mentionedFlag matches the name of a flag in an error message.
var mentionedFlag = regexp.MustCompile(`--([a-z][a-z0-9-]*)`)

// setting is a flag of serve that can also be set in the environment or in the configuration file. The wrapped flag must have no
// EnvVars: the library would read 010 as octal, and would not know days, sizes or lists.
type setting struct{ documentedFlag }

var _ cmd.FlagWrapper = setting{}

type documentedFlag interface {
	cli.DocGenerationFlag
	cli.CategorizableFlag
}

// withSettings lets the environment and the file in --config set each of the command's flags.
func withSettings(command *cli.Command) {
	var settings []setting
	for i, f := range command.Flags {
		settings = append(settings, setting{f.(documentedFlag)})
		command.Flags[i] = settings[i]
	}
	action := command.Action
	command.Action = func(c *cli.Context) error {
		from := origins{}
		if err := from.readEnvironment(c, settings); err != nil {
			return exit.Usagef(c, "%s", err)
		}
		if err := from.readFile(c, settings); err != nil {
			return exit.Usagef(c, "%s", err)
		}
		return from.explain(action(c))
	}
}

// WithoutSettings returns an environment without the variables that configure serve.
func WithoutSettings(environment []string) []string {
	all := Command().Flags
	return slices.DeleteFunc(environment, func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return slices.ContainsFunc(all, func(f flags.Flag) bool { return settingVariable(f.Name) == name })
	})
}

// Unwrap implements cmd.FlagWrapper.
func (s setting) Unwrap() cli.Flag { return s.documentedFlag }

func (s setting) name() string { return s.Names()[0] }

// settingVariable returns the environment variable that sets a flag of serve.
func settingVariable(flag string) string {
	if flag == configFlag {
		return serveConfigVariable
	}
	return flags.Variable(flag)
}

// GetEnvVars implements cli.DocGenerationFlag.
func (s setting) GetEnvVars() []string { return []string{settingVariable(s.name())} }

// String returns the flag's line in the help.
func (s setting) String() string { return cli.FlagEnvHinter(s.GetEnvVars(), s.documentedFlag.String()) }

func (s setting) isList() bool {
	_, is := s.documentedFlag.(*cli.StringSliceFlag)
	return is
}

func (s setting) isText() bool {
	_, is := s.documentedFlag.(*cli.StringFlag)
	return is || s.isList()
}

// Parse implements cmd.FlagWrapper.
func (s setting) Parse(text string) (string, error) {
	trimmed := strings.TrimSpace(text)
	switch s.documentedFlag.(type) {
	case *cli.BoolFlag:
		switch strings.ToLower(trimmed) {
		case "true", "yes", "on", "1":
			return "true", nil
		case "false", "no", "off", "0":
			return "false", nil
		}
		return "", fmt.Errorf("%q is neither true nor false", text)
	case *cli.DurationFlag:
		d, err := time.ParseDuration(trimmed)
		if err != nil {
			d, err = userinput.ParseDuration(trimmed)
		}
		return d.String(), err
	case *cli.IntFlag, *cli.Int64Flag, *cli.UintFlag, *cli.Uint64Flag:
		return s.parseNumber(trimmed)
	}
	return text, nil
}

// parseNumber reads a decimal number or, for a flag that counts bytes, a size such as 2GiB.
func (s setting) parseNumber(text string) (string, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case err == nil:
		return strconv.FormatInt(n, 10), nil
	case errors.Is(err, strconv.ErrRange):
		return "", fmt.Errorf("%s is out of range", text)
	case !strings.HasSuffix(s.name(), "-bytes"):
		return "", fmt.Errorf("%q is not a whole number", text)
	}
	size, err := userinput.ParseSize(text)
	if size > math.MaxInt64 {
		return "", fmt.Errorf("%s is out of range", text)
	}
	return strconv.FormatUint(size, 10), err
}

// origins maps the name of each flag that was not set on the command line to the variable, or the file and line, that set it.
type origins map[string]string

// set checks a value, and gives it to the flag unless that has been set already. A list is separated by commas.
func (o origins) set(c *cli.Context, s setting, text, origin string) error {
	value, err := s.Parse(text)
	if _, isSet := o[s.name()]; err != nil || isSet || c.IsSet(s.name()) {
		return err
	}
	o[s.name()] = origin
	if s.isList() && value == "" {
		return nil
	}
	return c.Set(s.name(), value)
}

// readEnvironment sets flags from their variables. An empty variable turns a text or list off, and is ignored for other types.
func (o origins) readEnvironment(c *cli.Context, settings []setting) error {
	for _, s := range settings {
		text, found := os.LookupEnv(settingVariable(s.name()))
		if !found || text == "" && !s.isText() {
			continue
		}
		if err := o.set(c, s, text, settingVariable(s.name())); err != nil {
			return fmt.Errorf("%s: %w", settingVariable(s.name()), err)
		}
	}
	return nil
}

// readFile takes flags and connectors from the file that --config names, if there is one.
func (o origins) readFile(c *cli.Context, settings []setting) error {
	path := c.String(configFlag)
	if path == "" {
		return nil
	}
	entries, err := input.ReadConfig(path)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if kind, isList := connectorKinds[entry.Key]; isList {
			err = kind.readList(c, path, entry)
		} else {
			err = o.setEntry(c, settings, path, entry, slices.Sorted(maps.Keys(connectorKinds))...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setEntry sets the flag that a key of the file at path names. For an unknown key, it may also suggest one of otherKeys.
func (o origins) setEntry(c *cli.Context, settings []setting, path string, entry input.ConfigEntry, otherKeys ...string) (err error) {
	var keys []string
	for _, s := range settings {
		keys = append(keys, s.name())
	}
	origin := fmt.Sprintf("%s:%d", path, entry.Line)
	switch i := slices.Index(keys, entry.Key); {
	case i < 0:
		spelled := strings.ToLower(strings.ReplaceAll(strings.TrimLeft(entry.Key, "-"), "_", "-"))
		return fmt.Errorf("%s: unknown key %q%s", origin, entry.Key, flags.DidYouMean(spelled, append(keys, otherKeys...)))
	case entry.Key == configFlag:
		err = errors.New("a configuration file cannot include another")
	case len(entry.Items) > 0:
		err = errors.New("lists and mappings cannot be nested")
	case entry.Collection && !settings[i].isList() && !slices.Contains(pairFlags, entry.Key):
		err = errors.New("takes a single value, not a list or mapping")
	default:
		err = o.set(c, settings[i], strings.Join(entry.Values, ","), origin)
	}
	if err != nil {
		return fmt.Errorf("%s: %s: %w", origin, entry.Key, err)
	}
	return nil
}

// explain adds to a usage error where the flags that it mentions were set.
func (o origins) explain(err error) error {
	var invalid *exit.UsageError
	if !errors.As(err, &invalid) {
		return err
	}
	var notes []string
	for _, match := range mentionedFlag.FindAllStringSubmatch(invalid.Text, -1) {
		origin, found := o[match[1]]
		if note := match[1] + " is set by " + origin; found && !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	if len(notes) == 0 {
		return err
	}
	return &exit.UsageError{Command: invalid.Command, Text: fmt.Sprintf("%s (%s)", invalid.Text, strings.Join(notes, "; "))}
}
