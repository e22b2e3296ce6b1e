package flags

import (
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

// ReadHeaders reads --header, which also takes the form of HTTP: "Name: value".
func ReadHeaders(c *cli.Context, flag string) (any, error) {
	for _, pair := range c.StringSlice(flag) {
		key, _, hasEquals := strings.Cut(pair, "=")
		if name, rest, hasColon := strings.Cut(key, ":"); hasEquals && hasColon && !strings.HasPrefix(rest, " ") {
			// The rest may be a secret, so it is not repeated.
			return nil, exit.Usagef(c, "--%s %q could be split at its colon or at its =; to split at the colon, put a space after it, "+
				"and for a name with a colon, use a job file", flag, name+":…")
		}
	}
	return readPairs(c, flag, func(pair string) (key, value string, ok bool) {
		key, value, ok = strings.Cut(pair, "=")
		if name, _, hasColon := strings.Cut(key, ":"); hasColon {
			return strings.TrimSpace(name), strings.TrimSpace(pair[len(name)+1:]), true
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

// Labels declares --label, which refuses a value that looks like a list of labels. As one label, it would match nothing.
func Labels(usage string) Flag {
	return Flag{Name: "label", Usage: usage, value: []string(nil), check: refuseLabelList}
}

func refuseLabelList(c *cli.Context) error {
	labels := c.StringSlice("label")
	if i := slices.IndexFunc(labels, labelList.MatchString); i >= 0 {
		return exit.Usagef(c, "--label %q: a comma does not separate labels; give --label once for each label", labels[i])
	}
	return nil
}
