package truncate

import (
	"bytes"
	"slices"
	"strings"
)

const (
	unavailablePrefix = "[carillon: result unavailable: "
	maxReason         = 500
)

// Unavailable returns the result of work that succeeded, but whose value could not be encoded.
func Unavailable(reason string) []byte {
	line := strings.Join(strings.Fields(strings.ToValidUTF8(reason, "\uFFFD")), " ")
	return slices.Concat([]byte(unavailablePrefix), First([]byte(line), maxReason), []byte("]"))
}

// WhyUnavailable returns the reason in a result that Unavailable has made. The state machine calls it, so a change to what it
// recognizes needs a new level.
func WhyUnavailable(result []byte) (reason string, ok bool) {
	rest, hasPrefix := bytes.CutPrefix(result, []byte(unavailablePrefix))
	rest, hasSuffix := bytes.CutSuffix(rest, []byte("]"))
	if !hasPrefix || !hasSuffix || len(rest) > maxReason || bytes.ContainsRune(rest, '\n') {
		return "", false
	}
	return string(rest), true
}
