package flags

import (
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// ReadHeaders reads --header, which also takes the form of HTTP: "Name: value".
func ReadHeaders(c *cli.Context, flag string) (any, error) {
	return readPairs(c, flag, func(pair string) (key, value string, ok bool) {
		key, value, ok = strings.Cut(pair, "=")
		switch name, _, hasColon := strings.Cut(key, ":"); {
		case !hasColon:
		case !ok || strings.HasPrefix(key[len(name):], ": "):
			return strings.TrimSpace(name), strings.TrimSpace(pair[len(name)+1:]), true
		default:
			// The rest of the key may be a secret, so it is not repeated.
			output.NoticesOf(c).Warnf("--header %q was split at its first =, so the name contains a colon; to split at the colon, put a space after it", name+":…")
		}
		return key, value, ok
	})
}

// readPairs reads a repeated flag whose values split divides into a key and a value.
func readPairs(c *cli.Context, name string, split func(string) (key, value string, ok bool)) (map[string]string, error) {
	pairs := make(map[string]string)
	for _, pair := range c.StringSlice(name) {
		key, value, ok := split(pair)
		if !ok || key == "" {
			return nil, exit.Usagef(c, "--%s: %q is not key=value", name, pair)
		}
		if _, twice := pairs[key]; twice {
			return nil, exit.Usagef(c, "--%s: %q is given twice", name, key)
		}
		pairs[key] = value
	}
	return pairs, nil
}

// labelList matches a label that looks like several: a=b,c=d.
var labelList = regexp.MustCompile(`^[^=]+=.*,[^,=]+=`)

// Labels declares --label, which warns of a value that looks like a list of labels.
func Labels(usage string) Flag {
	return Flag{Name: "label", Usage: usage, value: []string(nil), check: warnOfLabelList}
}

func warnOfLabelList(c *cli.Context) error {
	labels := c.StringSlice("label")
	if i := slices.IndexFunc(labels, labelList.MatchString); i >= 0 {
		key, value, _ := strings.Cut(labels[i], "=")
		output.NoticesOf(c).Warnf("--label is read as one label, %q with the value %q; to give several, repeat --label", key, value)
	}
	return nil
}
