package serve

import (
	"errors"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/events"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/outbox"
	"github.com/carillon-scheduler/carillon/cli/internal/worker"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/connector"
)

// maxConnectors limits each list.
const maxConnectors = 64

var connectorName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,47}$`)

// connectorKind ties a list in the configuration file to the command whose flags are the keys of its entries.
type connectorKind struct {
	name   string
	flags  func() []flags.Flag
	define func(*cli.Context) (connector.Definition, error)
	// takesPatterns allows * in tenants and queues.
	takesPatterns bool
}

var connectorKinds = map[string]connectorKind{
	"relays":        {name: "relay", flags: func() []flags.Flag { return worker.RelayCommand(nil).Flags }, define: worker.RelayConnector},
	"notifications": {name: "notification", flags: func() []flags.Flag { return events.NotifyCommand(nil).Flags }, define: events.NotifyConnector},
	"outboxes":      {name: "outbox", flags: outbox.ConnectorFlags, define: outbox.Connector, takesPatterns: true},
}

// whyNotAKey explains a flag that only the separate command has. It returns "" for the others.
func whyNotAKey(name string) string {
	switch name {
	case "log-level", "log-format", "metrics-listen":
		return "it uses the node's log and metrics"
	case "grace":
		return "it gets a quarter of the node's shutdown-timeout"
	case "state-dir":
		return "it keeps its state in the cluster"
	case "consumer":
		return "its consumers are named after it"
	case "since":
		return "to go back, use carillon events consumers reset"
	case "test":
		return "use carillon notify to send a test message"
	}
	if slices.ContainsFunc(connection.Flags(""), func(f flags.Flag) bool { return f.Name == name }) {
		return "it calls its own node, and needs no address or credentials"
	}
	return ""
}

// connectorsKey is the key in the parser's metadata under which the connectors reach the command's action.
const connectorsKey = "connectors"

// connectorsOf returns the connectors that the configuration file lists.
func connectorsOf(c *cli.Context) []connector.Definition {
	list, _ := c.App.Metadata[connectorsKey].([]connector.Definition)
	return list
}

// readList adds the connectors in one list of the file at path to connectorsOf(c).
func (k connectorKind) readList(c *cli.Context, path string, list input.ConfigEntry) error {
	switch {
	case len(list.Values) > 0:
		return fmt.Errorf(`%s:%d: %s: must be a list whose entries begin with "- name: NAME"`, path, list.Line, list.Key)
	case len(list.Items) > maxConnectors:
		return fmt.Errorf("%s:%d: %s: has %d entries; at most %d are allowed", path, list.Line, list.Key, len(list.Items), maxConnectors)
	}
	lines := map[string]int{}
	for _, item := range list.Items {
		d, err := k.read(c.App, path, item)
		if err != nil {
			return err
		}
		if first, repeated := lines[d.Name]; repeated {
			return fmt.Errorf("%s:%d: the %s on line %d is also named %s", path, item.Line, k.name, first, d.Name)
		}
		lines[d.Name], c.App.Metadata[connectorsKey] = item.Line, append(connectorsOf(c), d)
	}
	return nil
}

// read treats an entry as the command line of the separate command, without the environment.
func (k connectorKind) read(app *cli.App, path string, item input.ConfigItem) (connector.Definition, error) {
	declared := flags.Merge([]flags.Flag{flags.String("name", "")}, k.flags())
	c, settings, err := emptyCommandLine(app, declared)
	if err != nil {
		return connector.Definition{}, err
	}
	from := origins{}
	var files []string
	for _, entry := range item.Entries {
		if err := from.setEntry(c, settings, path, entry); err != nil {
			return connector.Definition{}, err
		}
		values := c.StringSlice(entry.Key)
		if values == nil {
			values = entry.Values
		}
		if err := k.checkKey(entry.Key, values); err != nil {
			return connector.Definition{}, fmt.Errorf("%s: %s: %w", from[entry.Key], entry.Key, err)
		}
		if namesFile(entry.Key) {
			files = append(files, values...)
		}
	}
	if !c.IsSet("name") {
		return connector.Definition{}, fmt.Errorf("%s:%d: the %s has no name", path, item.Line, k.name)
	}
	d, err := k.define(c)
	d.Kind, d.Name, d.Files = k.name, c.String("name"), files
	if err != nil {
		origin, text := from.locate(flags.InError(err, declared, "").Error(), fmt.Sprintf("%s:%d", path, item.Line))
		return d, fmt.Errorf("%s: %s %s: %s", origin, k.name, d.Name, text)
	}
	return d, nil
}

func emptyCommandLine(app *cli.App, declared []flags.Flag) (*cli.Context, []setting, error) {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	var settings []setting
	for _, f := range declared {
		built := flags.Build([]flags.Flag{f.WithoutEnv()})[0]
		if err := built.Apply(set); err != nil {
			return nil, nil, err
		}
		settings = append(settings, setting{built.(documentedFlag)})
	}
	return cli.NewContext(app, set, nil), settings, nil
}

func namesFile(key string) bool { return strings.HasSuffix(key, "-file") || key == "smtp-ca" }

// checkKey finds the mistakes that the separate command would leave to the server, or that only a connector can have.
func (k connectorKind) checkKey(key string, values []string) error {
	isSecret := func(value string) bool { return strings.Contains(value, "://") || strings.HasPrefix(value, "whsec_") }
	switch {
	case whyNotAKey(key) != "":
		return fmt.Errorf("does not apply to a connector; %s", whyNotAKey(key))
	case len(values) == 0 || slices.Contains(values, ""):
		return errors.New("is empty; give it a value, or leave it out")
	case key == "name" && !connectorName.MatchString(values[0]):
		return errors.New("must be 1 to 48 letters, digits, dots, underscores and hyphens, and begin with a letter or digit")
	case namesFile(key) && slices.ContainsFunc(values, isSecret): // the status would show it as a missing file
		return errors.New("takes the name of a file; put the secret in a file")
	case key != "tenant" && key != "queue" && key != "job":
		return nil
	case len(values) > access.MaxPatterns:
		return fmt.Errorf("has %d names; at most %d are allowed", len(values), access.MaxPatterns)
	}
	for _, name := range values {
		if k.name == "relay" {
			name, _, _ = strings.Cut(name, "=") // its weight
		}
		sample := access.Grant{Role: access.Viewer, Tenants: []string{name}, Queues: []string{name}}
		if sample.Validate() != nil || !k.takesPatterns && strings.HasSuffix(name, access.All) {
			return fmt.Errorf("%.140q is not a valid name", name)
		}
	}
	return nil
}

// spacedFlag matches a flag at the start of a word.
var spacedFlag = regexp.MustCompile(`(^|[ (])` + mentionedFlag.String())

// locate returns the origin of the first flag in an error's text that was set, or else fallback, and the text with keys for flags.
func (o origins) locate(text, fallback string) (origin, reworded string) {
	reworded = spacedFlag.ReplaceAllString(text, "$1$2")
	for _, match := range spacedFlag.FindAllStringSubmatch(text, -1) {
		if origin, found := o[match[2]]; found {
			return origin, reworded
		}
	}
	return fallback, reworded
}
