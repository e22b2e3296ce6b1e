package output

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// Escape replaces everything that a terminal would not show as itself with a Go escape sequence: control characters, line breaks,
// bidirectional and zero-width marks, and bytes that are not UTF-8. Backslashes stay, so escaping twice changes nothing.
func Escape(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		if unicode.IsGraphic(r) && (r != utf8.RuneError || size > 1) {
			b.WriteString(s[:size])
		} else {
			quoted := strconv.Quote(s[:size])
			b.WriteString(quoted[1 : len(quoted)-1])
		}
		s = s[size:]
	}
	return b.String()
}

// EscapeExceptTabs is Escape for a line that is not a table's cell.
func EscapeExceptTabs(line string) string {
	parts := strings.Split(line, "\t")
	for i := range parts {
		parts[i] = Escape(parts[i])
	}
	return strings.Join(parts, "\t")
}

// Linef prints one escaped line.
func Linef(w io.Writer, format string, args ...any) error {
	_, err := fmt.Fprintln(w, Escape(fmt.Sprintf(format, args...)))
	return err
}

// Lines prints escaped lines.
func Lines(w io.Writer, lines []string) error {
	for _, line := range lines {
		if err := Linef(w, "%s", line); err != nil {
			return err
		}
	}
	return nil
}

// Block prints a heading and a text of several lines, such as a stack trace. The lines are escaped except for tabs, and
// indented so that none of them can pass for output of the command.
func Block(w io.Writer, heading, text string) error {
	var b strings.Builder
	b.WriteString("\n" + Escape(heading) + "\n")
	for line := range strings.Lines(strings.TrimRight(text, "\r\n")) {
		b.WriteString("  " + EscapeExceptTabs(strings.TrimRight(line, "\r\n")) + "\n")
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// JSONWriter passes JSON on with \u escapes for the characters that JSON allows in strings but a terminal would act on, which
// leaves its meaning unchanged. A write must not end inside a character.
type JSONWriter struct{ W io.Writer }

// Write implements io.Writer.
func (j JSONWriter) Write(p []byte) (int, error) {
	out := make([]byte, 0, len(p))
	for _, r := range string(p) {
		if r < unicode.MaxASCII || unicode.IsGraphic(r) { // encoders escape ASCII control characters, except DEL
			out = utf8.AppendRune(out, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			out = fmt.Appendf(out, `\u%04x`, unit)
		}
	}
	if _, err := j.W.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}

// ShellWords joins words into a command line that a shell splits into the same words. A word with control characters needs the
// $'...' quoting of POSIX.1-2024, bash and zsh.
func ShellWords(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		if Escape(word) == word {
			quoted[i] = usertext.ShellQuote(word)
			continue
		}
		var b strings.Builder
		for _, c := range []byte(word) {
			if c < ' ' || c > '~' || c == '\\' || c == '\'' {
				fmt.Fprintf(&b, `\%03o`, c)
			} else {
				b.WriteByte(c)
			}
		}
		quoted[i] = "$'" + b.String() + "'"
	}
	return strings.Join(quoted, " ")
}

// Suggest is the command line that runs a command, such as "queues create", with one argument.
func Suggest(command, argument string) string {
	if strings.HasPrefix(argument, "-") {
		command += " --"
	}
	return "carillon " + command + " " + ShellWords(argument)
}
