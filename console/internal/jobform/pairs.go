package jobform

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// showPairs writes labels or headers as sorted lines of key=value.
func showPairs(pairs protoreflect.Map) string {
	var lines []string
	pairs.Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
		lines = append(lines, quoteIfNeeded(key.String(), "=")+"="+quoteIfNeeded(value.String(), ""))
		return true
	})
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// quoteIfNeeded quotes a key or value that parsePairs would otherwise read differently.
func quoteIfNeeded(text, reserved string) string {
	if text != strings.TrimSpace(text) || strings.HasPrefix(text, `"`) || strings.ContainsAny(text, reserved) ||
		strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}

// parsePairs reads lines of key=value. Spaces around a key or value are ignored, and either may be in double quotes with escapes.
// Errors give the number of the line rather than its text, which may hold a secret.
func parsePairs(pairs protoreflect.Map, text string) error {
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		quotedKey, _ := strconv.QuotedPrefix(line)
		if line[0] != '"' {
			quotedKey = ""
		}
		key, value, ok := strings.Cut(line[len(quotedKey):], "=")
		if key = unquote(quotedKey + key); !ok || key == "" {
			return fmt.Errorf("line %d is not key=value", i+1)
		}
		mapKey := protoreflect.ValueOfString(key).MapKey()
		if pairs.Has(mapKey) {
			return fmt.Errorf("line %d repeats the key %.60q", i+1, key)
		}
		pairs.Set(mapKey, protoreflect.ValueOfString(unquote(value)))
	}
	return nil
}

func unquote(text string) string {
	text = strings.TrimSpace(text)
	if unquoted, err := strconv.Unquote(text); err == nil && text[0] == '"' {
		return unquoted
	}
	return text
}
