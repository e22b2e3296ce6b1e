// Package userinput parses values as people write them: durations, times, enum names, numbers, base64 and the shorthands of a
// schedule. Flags (package cli), job files (cli/internal/manifest), imports and REST (rpc) all use it, so that a form accepted in one is
// accepted in all.
//
// An ambiguous value is an error that names the cause and the remedy. The text of an error begins with the quoted value, so a
// caller only has to put the flag or field in front of it. Time zones come from the data built into package cron, never from the
// host.
//
// The package has no mutable state, and its functions are safe for concurrent use.
package userinput

import "fmt"

// maxQuotedRunes limits how much of a value an error repeats.
const maxQuotedRunes = 60

// valueError returns an error that begins with the quoted value.
func valueError(value, format string, args ...any) error {
	return fmt.Errorf("%q %s", shorten(value), fmt.Sprintf(format, args...))
}

func shorten(s string) string {
	count := 0
	for i := range s {
		if count++; count > maxQuotedRunes {
			return s[:i] + "…"
		}
	}
	return s
}
