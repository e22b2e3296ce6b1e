package attemptlog

import (
	"fmt"
	"regexp"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// terminalCodes matches the escape sequences of ECMA-48: control sequences such as colors, strings such as window titles and
// links, and short sequences. It also matches the bell.
var terminalCodes = regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]|\x1b[\]PX^_][^\a\x1b\n]*(?:\a|\x1b\\)|\x1b[ -/]*[0-~]|\a`)

// overstruck matches a character that a backspace has erased.
var overstruck = regexp.MustCompile(`[^\x08\n]\x08`)

// Plain returns a program's output roughly as a terminal would leave it on the screen, without colors and other escape sequences.
// Of a line that carriage returns have redrawn, such as a progress bar, it keeps the last version. The result is still
// untrusted text, which the caller must escape.
func Plain(text string) string {
	if !strings.ContainsAny(text, "\x1b\a\b\r") {
		return text
	}
	lines := strings.Split(overstruck.ReplaceAllString(terminalCodes.ReplaceAllString(text, ""), ""), "\n")
	for i, line := range lines {
		line = strings.TrimRight(line, "\r")
		lines[i] = line[strings.LastIndexByte(line, '\r')+1:]
	}
	return strings.Join(lines, "\n")
}

// LevelName returns a level as loggers print it, such as "WARN", or "" if the line has none.
func LevelName(level carillonv1.LogLevel) string {
	if level == carillonv1.LogLevel_LOG_LEVEL_UNSPECIFIED {
		return ""
	}
	return strings.TrimPrefix(level.String(), "LOG_LEVEL_")
}

// Text returns the Plain text of a line, after its level if it has one.
func Text(line *carillonv1.LogLine) string {
	if level := LevelName(line.GetLevel()); level != "" {
		return level + " " + Plain(line.GetText())
	}
	return Plain(line.GetText())
}

// Omission returns the note that stands for the lines that are missing before line, or "" if there are none.
func Omission(line *carillonv1.LogLine) string {
	switch n := line.GetOmittedBefore(); n {
	case 0:
		return ""
	case 1:
		return "[1 line omitted]"
	default:
		return fmt.Sprintf("[%d lines omitted]", n)
	}
}
