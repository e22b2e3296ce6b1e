package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
)

var (
	// continuation matches the line break within a wrapped entry, whose further lines are indented more than its first.
	continuation = regexp.MustCompile(`\n {4,}`)
	// helpEntry matches an entry of a list in a help page: its names and, after two spaces or more, its description.
	helpEntry = regexp.MustCompile(`^   (\S.*?)(?:  +(.*))?$`)
	// flagName matches one spelling of a flag and the placeholder of its value, as in "--output FORMAT, -o FORMAT".
	flagName = regexp.MustCompile(`(?:^|, )(--?[\w-]+)( [^\s,\[])?`)
	// flagVariables matches the environment variables at the end of a flag's description.
	flagVariables = regexp.MustCompile(`\[(\$\w+(?:, \$\w+)*)\]$`)
)

// listCommandLine lists the commands, aliases, flags and environment variables of the tree's binary. It reads the help pages,
// so it works on any version and sees what a user sees.
func listCommandLine(ctx context.Context, t *tree) ([]item, error) {
	binary, err := t.build(ctx)
	if err != nil {
		return nil, err
	}
	return walkHelp(nil, func(command []string) ([]byte, error) {
		return output(ctx, t.scratch, binary, append(slices.Clone(command), "--help")...)
	})
}

// walkHelp lists a command and everything below it. An alias is walked like a command of its own, so a command may be renamed
// as long as the old name remains as an alias. The same holds for flags.
func walkHelp(command []string, help func(command []string) ([]byte, error)) ([]item, error) {
	page, err := help(command)
	if err != nil {
		return nil, err
	}
	name := strings.Join(append([]string{"carillon"}, command...), " ")
	items := []item{{name, name[strings.LastIndex(name, " ")+1:]}}
	section := ""
	for _, line := range lines(continuation.ReplaceAll(page, []byte("  "))) {
		if !strings.HasPrefix(line, " ") {
			section = line
		}
		entry := helpEntry.FindStringSubmatch(line)
		switch {
		case entry == nil:
		case strings.HasSuffix(section, "OPTIONS:"):
			items = append(items, flagItems(name, entry[1], strings.Join(strings.Fields(entry[2]), " "))...)
		case entry[1] == "help, h":
		case section == "COMMANDS:":
			for sub := range strings.SplitSeq(entry[1], ", ") {
				below, err := walkHelp(append(slices.Clone(command), sub), help)
				if err != nil {
					return nil, err
				}
				items = append(items, below...)
			}
		}
	}
	return items, nil
}

// flagItems returns an item for each spelling of a flag, which says whether it takes a value, and further items if the flag can
// be repeated or set in the environment.
func flagItems(command, names, description string) (items []item) {
	for _, match := range flagName.FindAllStringSubmatch(names, -1) {
		flag := command + " " + match[1]
		if match[2] != "" {
			flag += " VALUE"
		}
		items = append(items, item{flag, match[1]})
		if strings.Contains(description, "(repeatable)") {
			items = append(items, item{flag + " (repeatable)", match[1]})
		}
		if variables := flagVariables.FindStringSubmatch(description); variables != nil {
			for variable := range strings.SplitSeq(variables[1], ", ") {
				items = append(items, item{flag + " from " + variable, variable[1:]})
			}
		}
	}
	return items
}
