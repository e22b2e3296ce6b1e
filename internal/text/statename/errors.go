package statename

import "strings"

// ErrorSource formats the type and the location of an error, either of which may be empty, as in "ValueError at app/tasks.py:12". Both come
// from a worker, so the caller must escape the result.
func ErrorSource(errorType, location string) string {
	if location == "" {
		return errorType
	}
	return strings.TrimPrefix(errorType+" at "+location, " ")
}
