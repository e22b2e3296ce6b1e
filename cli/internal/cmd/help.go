package cmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/flags"
)

// Section lists some of a command's subcommands or flags under a heading in its help. Flags that are declared with the same heading,
// by flags.Flag.In, follow those that it names.
type Section struct {
	Heading string
	// Names are separated by spaces, in the order in which to list them.
	Names string
}

const (
	// Common is the heading of the flags that most users need. The help shows them ahead of the description.
	Common = "common:"
	// otherHeading collects the remaining entries of a command that has Sections.
	otherHeading = "other:"
	// rootKey finds the root Command in the parser's Metadata.
	rootKey = "root"
)

// entry is a subcommand or a flag in a help page.
type entry struct{ name, heading, label, text string }

// prepareHelp gives the parser the help pages of the commands that args name. The parser's own layout sorts headings and flags
// alphabetically and can be changed only for the whole process, so each page is passed as a template that prints one constant.
func prepareHelp(app *cli.App, args []string, width int) {
	d := app.Metadata[rootKey].(*Command)
	root := &cli.Command{UsageText: app.Name + " COMMAND [options]", Subcommands: app.Commands}
	page := d.help(app.Name, root, width, entry{label: "--version, -v", text: "Print the version (" + app.Version + ")"})
	app.CustomAppHelpTemplate = fmt.Sprintf("{{%q}}", page)
	path, built := app.Name, root
	for _, arg := range args {
		if i := slices.IndexFunc(d.Subcommands, func(sub *Command) bool { return sub.Name == arg }); i >= 0 {
			d, built, path = d.Subcommands[i], built.Command(arg), path+" "+arg
			built.CustomHelpTemplate = fmt.Sprintf("{{%q}}", d.help(path, built, width))
		}
	}
}

// help returns the help page of the command whose full name is path. integration/compat reads these pages.
func (d *Command) help(path string, built *cli.Command, width int, extraOptions ...entry) string {
	var commands, options []entry
	for _, sub := range built.Subcommands {
		commands = append(commands, entry{name: sub.Name, label: strings.Join(sub.Names(), ", "), text: sub.Usage})
	}
	for _, f := range built.Flags {
		options = append(options, flagEntry(f))
	}
	options = slices.Concat(options, []entry{{label: "--help, -h", text: "Show help"}}, extraOptions)

	p := &page{width: width}
	p.prose("NAME:", path+" - "+d.Usage)
	p.prose("USAGE:", built.UsageText)
	if len(commands) > 0 {
		p.list("COMMANDS:", inSections(commands, d.Sections))
	} else {
		options = inSections(options, d.Sections)
		var common []entry
		for ; options[0].heading == Common; options = options[1:] {
			common = append(common, entry{label: options[0].label, text: options[0].text})
		}
		p.list("COMMON OPTIONS:", common)
	}
	p.prose("DESCRIPTION:", d.Description)
	p.examples("EXAMPLES:", d.Examples)
	p.list("OPTIONS:", options)
	return p.String()
}

// flagEntry takes the parser's description of a flag apart. That has the form "--name VALUE [ --name VALUE ]\ttext [$VARIABLE]".
func flagEntry(f cli.Flag) entry {
	label, text, _ := strings.Cut(f.String(), "\t")
	label, _, isRepeatable := strings.Cut(label, " [ ")
	if isRepeatable {
		usage, _, _ := strings.Cut(text, " [$")
		text = strings.Replace(usage, "; repeatable", "", 1) + " (repeatable)" + text[len(usage):]
	}
	e := entry{name: f.Names()[0], label: label, text: text}
	if categorized, ok := f.(cli.CategorizableFlag); ok {
		e.heading = categorized.GetCategory()
	}
	return e
}

// inSections orders entries by heading: first the sections, then the other headings as they were declared, and last the connection
// flags, which are the same everywhere. Without sections, the entries that have no heading come first. It panics if a section names
// an entry that does not exist.
func inSections(entries []entry, sections []Section) []entry {
	headings, rest := []string{Common, ""}, slices.Clone(entries)
	var ordered []entry
	for _, section := range sections {
		headings = append(headings, section.Heading)
		for name := range strings.FieldsSeq(section.Names) {
			i := slices.IndexFunc(rest, func(e entry) bool { return e.name == name })
			if i < 0 {
				panic(fmt.Sprintf("help section %q names %q, which is unknown or listed twice", section.Heading, name))
			}
			rest[i].heading = section.Heading
			ordered = append(ordered, rest[i])
			rest = slices.Delete(rest, i, i+1)
		}
	}
	last := []string{otherHeading, flags.ConnectionHeading, remoteHeading}
	for _, e := range rest {
		if len(sections) > 0 {
			e.heading = cmp.Or(e.heading, otherHeading)
		}
		if !slices.Contains(last, e.heading) {
			headings = append(headings, e.heading)
		}
		ordered = append(ordered, e)
	}
	headings = append(headings, last...)
	slices.SortStableFunc(ordered, func(a, b entry) int { return slices.Index(headings, a.heading) - slices.Index(headings, b.heading) })
	return ordered
}
