package flags

import (
	"slices"
	"strings"
)

// This file suggests what a mistyped command, flag or name was meant to be, for usage errors.

// maxEditDistance is the largest edit distance at which a known word is suggested for a typo.
const maxEditDistance = 2

// minAbbreviation is the least number of letters for which a longer word is suggested.
const minAbbreviation = 3

var removals = []string{"delete", "revoke", "cancel", "purge", "remove-node"}

// Synonyms maps words that other programs use to this program's commands and flags. The first candidate that is valid in the
// current command is suggested.
var Synonyms = map[string][]string{
	"add": {"create"}, "new": {"create"}, "submit": {"create"}, "schedule": {"create"}, "put": {"create"},
	"show": {"get"}, "describe": {"get"}, "inspect": {"get"}, "view": {"get"},
	"ls": {"list"}, "rm": removals, "remove": removals, "drop": removals, "delete": removals,
	"edit": {"update"}, "set": {"update"}, "change": {"update"},
	"run": {"trigger"}, "fire": {"trigger"}, "load": {"import"},
	"start": {"resume", "serve"}, "unpause": {"resume"}, "stop": {"pause", "cancel"}, "suspend": {"pause"},
	"retry": {"requeue"}, "redrive": {"requeue"}, "daemon": {"serve"}, "worker": {"work"},

	"server": {"--addr", "serve"}, "host": {"--addr"}, "url": {"--addr"}, "address": {"--addr"}, "endpoint": {"--addr"},
	"after": {"--in"}, "when": {"--at"}, "time": {"--at"}, "interval": {"--every"},
	"data": {"--payload"}, "body": {"--payload"}, "file": {"--payload-file"}, "name": {"--id"}, "job-id": {"--id"},
	"key": {"--idempotency-key"}, "format": {"--output"}, "dir": {"--data"}, "port": {"--listen"}, "bind": {"--listen"},
	"retries": {"--max-attempts"}, "max-retries": {"--max-attempts"},
}

// DidYouMean returns a suggestion to append to an "unknown command" or "unknown flag" error, or "" if there is none.
func DidYouMean(typed string, known []string) string {
	for _, meant := range Synonyms[strings.TrimLeft(typed, "-")] {
		if slices.Contains(known, meant) {
			return question(meant)
		}
	}
	if best := nearest(typed, known); best != "" {
		return question(best)
	}
	return ""
}

func question(meant string) string { return "; did you mean " + meant + "?" }

// nearest returns the first of the known words that are closest to typed, or else the first that it abbreviates, or "".
func nearest(typed string, known []string) string {
	best, least := "", maxEditDistance+1
	for _, word := range known {
		if n := distance(typed, word); n < least && n < len(word)/2 {
			best, least = word, n
		}
	}
	if best != "" || len(strings.TrimLeft(typed, "-")) < minAbbreviation {
		return best
	}
	if i := slices.IndexFunc(known, func(word string) bool { return strings.HasPrefix(word, typed) }); i >= 0 {
		return known[i]
	}
	return ""
}

// distance counts the insertions, deletions, replacements and swaps of adjacent bytes that turn a into b.
func distance(a, b string) int {
	older, previous, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		older, previous, row = previous, row, older
		row[0] = i + 1
		for j := range len(b) {
			replaced := previous[j]
			if a[i] != b[j] {
				replaced++
			}
			row[j+1] = min(replaced, previous[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], older[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
