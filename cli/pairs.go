package cli

import (
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// pairsFlag reads a repeated flag of the form key=value. It returns nil if the flag is not set.
func pairsFlag(c *cli.Context, name string) (map[string]string, error) {
	return readPairs(c, name, func(pair string) (string, string, bool) { return strings.Cut(pair, "=") })
}

// headersFlag reads --header, which also takes the form of HTTP: "Name: value".
func (p *program) headersFlag(c *cli.Context) (map[string]string, error) {
	return readPairs(c, "header", func(pair string) (key, value string, ok bool) {
		key, value, ok = strings.Cut(pair, "=")
		switch name, _, hasColon := strings.Cut(key, ":"); {
		case !hasColon:
		case !ok || strings.HasPrefix(key[len(name):], ": "):
			return strings.TrimSpace(name), strings.TrimSpace(pair[len(name)+1:]), true
		default:
			// The rest of the key may be a secret, so it is not repeated.
			p.warn("--header %q was split at its first =, so the name contains a colon; to split at the colon, put a space after it", name+":…")
		}
		return key, value, ok
	})
}

func readPairs(c *cli.Context, name string, split func(string) (key, value string, ok bool)) (map[string]string, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	pairs := make(map[string]string)
	for _, pair := range c.StringSlice(name) {
		key, value, ok := split(pair)
		if !ok || key == "" {
			return nil, usage(c, "--%s: %q is not key=value", name, pair)
		}
		if _, twice := pairs[key]; twice {
			return nil, usage(c, "--%s: %q is given twice", name, key)
		}
		pairs[key] = value
	}
	return pairs, nil
}

// labelList matches a label that looks like several: a=b,c=d.
var labelList = regexp.MustCompile(`^[^=]+=.*,[^,=]+=`)

// warnOfLabelLists makes the --label flag of commands and their subcommands warn of a value that looks like a list of labels.
func (p *program) warnOfLabelLists(commands []*cli.Command) {
	for _, command := range commands {
		p.warnOfLabelLists(command.Subcommands)
		for _, f := range command.Flags {
			if labels, ok := f.(*cli.StringSliceFlag); ok && labels.Name == "label" {
				labels.Action = p.warnOfLabelList
			}
		}
	}
}

func (p *program) warnOfLabelList(_ *cli.Context, labels []string) error {
	if i := slices.IndexFunc(labels, labelList.MatchString); i >= 0 {
		key, value, _ := strings.Cut(labels[i], "=")
		p.warn("--label is read as one label, %q with the value %q; to give several, repeat --label", key, value)
	}
	return nil
}
