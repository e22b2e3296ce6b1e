package exit

import (
	"errors"
	"strings"
)

// multiLineError is an error that is meant to be printed on several lines.
type multiLineError interface {
	error
	Lines() []string
}

// Lines splits the text of err at the line breaks that belong to the program: those of a multiLineError and of errors.Join.
// Any other line break is part of some quoted text, and stays inside its line for output.Linef to escape.
func Lines(err error) []string {
	text := err.Error()
	switch e := err.(type) {
	case multiLineError:
		return e.Lines()
	case interface{ Unwrap() []error }:
		var lines []string
		for _, part := range e.Unwrap() {
			lines = append(lines, Lines(part)...)
		}
		if strings.Join(lines, "\n") == text {
			return lines
		}
	}
	if cause := errors.Unwrap(err); cause != nil {
		before, after, found := strings.Cut(text, cause.Error())
		if lines := Lines(cause); found && len(lines) > 1 {
			lines[0] = before + lines[0]
			lines[len(lines)-1] += after
			return lines
		}
	}
	return []string{text}
}
