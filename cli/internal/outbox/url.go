package outbox

import (
	"fmt"
	"regexp"
	"strings"
)

var urlAssignment = regexp.MustCompile(`^(export\s+)?\w*URL\s*=\s*`)

// extractURL returns the only URL in a text. As in a .env file, it may be quoted and assigned, among blank lines and comment lines.
func extractURL(text string) (string, error) {
	var lines []string
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	if len(lines) != 1 {
		return "", fmt.Errorf("the database URL must be one line, but there are %d apart from comments", len(lines))
	}
	url := urlAssignment.ReplaceAllString(lines[0], "")
	if n := len(url); n > 1 && url[0] == url[n-1] && (url[0] == '"' || url[0] == '\'') {
		url = url[1 : n-1]
	}
	return url, nil
}
