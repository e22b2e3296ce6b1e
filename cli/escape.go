package cli

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Stored text, file names and server messages can contain anything. They reach a terminal only through this file: printer.table
// escapes every cell, printLine every other line, errorLines every error, and jsonWriter what JSON allows unescaped.

// escape replaces everything that a terminal would not show as itself with a Go escape sequence: control characters, line breaks,
// bidirectional and zero-width marks, and bytes that are not UTF-8. Backslashes stay, so escaping twice changes nothing.
func escape(s string) string {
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

// printLine prints one escaped line.
func printLine(w io.Writer, format string, args ...any) error {
	_, err := fmt.Fprintln(w, escape(fmt.Sprintf(format, args...)))
	return err
}

// printBlock prints a heading and a text of several lines, such as a stack trace. The lines are escaped except for tabs, and
// indented so that none of them can pass for output of the command.
func printBlock(w io.Writer, heading, text string) error {
	var b strings.Builder
	b.WriteString("\n" + escape(heading) + "\n")
	for line := range strings.Lines(strings.TrimRight(text, "\r\n")) {
		parts := strings.Split(strings.TrimRight(line, "\r\n"), "\t")
		for i := range parts {
			parts[i] = escape(parts[i])
		}
		b.WriteString("  " + strings.Join(parts, "\t") + "\n")
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// multiLineError is an error that is meant to be printed on several lines.
type multiLineError interface {
	error
	Lines() []string
}

// errorLines splits the text of err at the line breaks that belong to the program: those of a multiLineError and of errors.Join.
// Any other line break is part of some quoted text, and stays inside its line for printLine to escape.
func errorLines(err error) []string {
	text := err.Error()
	switch e := err.(type) {
	case multiLineError:
		return e.Lines()
	case interface{ Unwrap() []error }:
		var lines []string
		for _, part := range e.Unwrap() {
			lines = append(lines, errorLines(part)...)
		}
		if strings.Join(lines, "\n") == text {
			return lines
		}
	}
	if cause := errors.Unwrap(err); cause != nil {
		before, after, found := strings.Cut(text, cause.Error())
		if lines := errorLines(cause); found && len(lines) > 1 {
			lines[0] = before + lines[0]
			lines[len(lines)-1] += after
			return lines
		}
	}
	return []string{text}
}

// jsonWriter passes JSON on with \u escapes for the characters that JSON allows in strings but a terminal would act on, which
// leaves its meaning unchanged. A write must not end inside a character.
type jsonWriter struct{ w io.Writer }

func (j jsonWriter) Write(p []byte) (int, error) {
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
	if _, err := j.w.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}

// plainWord matches what no shell treats specially.
var plainWord = regexp.MustCompile(`^[\w@%+:,./-][\w@%+:,./=~-]*$`)

// shellWords joins words into a command line that a shell splits into the same words. A word with control characters needs the
// $'...' quoting of POSIX.1-2024, bash and zsh.
func shellWords(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		switch {
		case plainWord.MatchString(word):
			quoted[i] = word
		case escape(word) == word:
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		default:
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
	}
	return strings.Join(quoted, " ")
}

// suggest is the command line that runs a command, such as "queues create", with one argument.
func suggest(command, argument string) string {
	if strings.HasPrefix(argument, "-") {
		command += " --"
	}
	return "carillon " + command + " " + shellWords(argument)
}
