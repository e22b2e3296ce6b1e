package usertext

import (
	"regexp"
	"strings"
)

// plain matches what no shell treats specially.
var plain = regexp.MustCompile(`^[\w@%+:,./-][\w@%+:,./=~-]*$`)

// ShellQuote returns a word in a form that a POSIX shell reads as that one word.
func ShellQuote(word string) string {
	if plain.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// ShellArgument is ShellQuote for the last word of a command, which must not be taken for a flag.
func ShellArgument(word string) string {
	if strings.HasPrefix(word, "-") {
		return "-- " + ShellQuote(word)
	}
	return ShellQuote(word)
}
