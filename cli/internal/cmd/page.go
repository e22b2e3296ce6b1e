package cmd

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

const (
	defaultWidth = 80
	minWidth     = 40
	margin       = "   "
)

// helpWidth returns the number of columns for help that is written to w: $COLUMNS, the terminal's width, or defaultWidth.
func helpWidth(w io.Writer) int {
	if columns, err := strconv.Atoi(os.Getenv("COLUMNS")); err == nil && columns > 0 {
		return max(columns, minWidth)
	}
	if file, ok := w.(*os.File); ok {
		if columns, _, err := term.GetSize(int(file.Fd())); err == nil && columns > 0 {
			return max(columns, minWidth)
		}
	}
	return defaultWidth
}

// page lays out help. A line exceeds the width only if a single word does.
type page struct {
	strings.Builder
	width int
}

func (p *page) title(title string) {
	if p.Len() > 0 {
		p.WriteString("\n")
	}
	p.WriteString(title + "\n")
}

// wrap writes words on as few lines as possible. The first line begins with first and the others with indent, and all but the last
// end with continuation.
func (p *page) wrap(first, indent, continuation string, words []string) {
	line := first
	for i, word := range words {
		end := continuation
		if i == len(words)-1 {
			end = ""
		}
		switch {
		case i == 0:
			line += word
		case p.fits(line + " " + word + end):
			line += " " + word
		default:
			p.WriteString(line + continuation + "\n")
			line = indent + word
		}
	}
	p.WriteString(strings.TrimRight(line, " ") + "\n")
}

func (p *page) fits(line string) bool { return utf8.RuneCountInString(line) <= p.width }

// prose fills the paragraphs of text. An indented paragraph is a table, with two or more spaces between its two columns.
func (p *page) prose(title, text string) {
	if text == "" {
		return
	}
	p.title(title)
	for i, paragraph := range strings.Split(strings.TrimSpace(text), "\n\n") {
		if i > 0 {
			p.WriteString("\n")
		}
		if !strings.HasPrefix(paragraph, " ") {
			p.wrap(margin, margin, "", strings.Fields(paragraph))
			continue
		}
		var rows []entry
		for line := range strings.Lines(paragraph) {
			label, text, _ := strings.Cut(strings.TrimSpace(line), "  ")
			rows = append(rows, entry{label: label, text: text})
		}
		p.table(rows)
	}
}

func (p *page) list(title string, entries []entry) {
	if len(entries) > 0 {
		p.title(title)
		p.table(entries)
	}
}

// table writes entries in two columns. A label that would take more than two fifths of the width gets a line of its own, as does
// one whose text has a word that is too long for the second column.
func (p *page) table(entries []entry) {
	column := 2 * len(margin)
	for _, e := range entries {
		if end := len(margin + e.label + "  "); end-1 <= p.width*2/5 {
			column = max(column, end)
		}
	}
	heading := ""
	for i, e := range entries {
		if e.heading != heading {
			if i > 0 {
				p.WriteString("\n")
			}
			heading = e.heading
			p.wrap(" ", " ", "", strings.Fields(strings.ToUpper(heading[:1])+heading[1:]))
		}
		first := fmt.Sprintf("%-*s", column, margin+e.label+"  ")
		indent, words := strings.Repeat(" ", column), strings.Fields(e.text)
		if slices.ContainsFunc(words, func(word string) bool { return !p.fits(indent + word) }) {
			indent = margin + margin
		}
		if len(first) > len(indent) {
			p.WriteString(margin + e.label + "\n")
			first = indent
		}
		p.wrap(first, indent, "", words)
	}
}

// shellWord matches a comment, or a word of a shell command with its quoted and escaped spaces.
var shellWord = regexp.MustCompile(`#.*|(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|\S)+`)

// examples wraps shell comments and command lines so that they mean the same when they are pasted into a shell.
func (p *page) examples(title, text string) {
	const indent, continuation = margin + "  ", ` \`
	p.title(title)
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", "")) {
		if comment, ok := strings.CutPrefix(strings.TrimSpace(line), "#"); ok {
			p.wrap(margin+"# ", margin+"# ", "", strings.Fields(comment))
			continue
		}
		var words []string
		followsFlag := false
		for _, word := range shellWord.FindAllString(line, -1) {
			isFlag := strings.HasPrefix(word, "-")
			if last := len(words) - 1; followsFlag && !isFlag && p.fits(indent+words[last]+" "+word+continuation) {
				words[last] += " " + word // a value stays on the line of its flag
			} else {
				words = append(words, word)
			}
			followsFlag = isFlag
		}
		p.wrap(margin, indent, continuation, words)
	}
}
