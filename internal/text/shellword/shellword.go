// Package shellword quotes the words of the commands that the server and the command line suggest. It has no state.
package shellword

import (
	"regexp"
	"strings"
)

// plain matches what no shell treats specially.
var plain = regexp.MustCompile(`^[\w@%+:,./-][\w@%+:,./=~-]*$`)

// Quote returns a word in a form that a POSIX shell reads as that one word.
func Quote(word string) string {
	if plain.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// Argument is Quote for the last word of a command, which must not be taken for a flag.
func Argument(word string) string {
	if strings.HasPrefix(word, "-") {
		return "-- " + Quote(word)
	}
	return Quote(word)
}
