package cli

import (
	"bytes"
	"encoding/json"
	"regexp"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
)

// importSniffBytes is how much of an import's start decides its format.
const importSniffBytes = 64 << 10

var (
	// jsonDocumentStart matches a JSON export, a list of jobs or a Kubernetes manifest, even if it is all on one line.
	jsonDocumentStart = regexp.MustCompile(`^\s*(\{\s*"(jobs|apiVersion)"\s*:|\[\s*[{\]])`)
	// yamlStart matches a comment, a document marker, a list item or a key without quotes.
	yamlStart = regexp.MustCompile(`^\s*(#|%YAML|---|-\s|(\{\s*)?[\w'.<-]+ *:\s|["\w]+:\s)`)
)

// isJobFile reports whether an import that begins with start is for package manifest to read, and not JSON Lines. The first line
// alone does not decide, because an invalid line must not stop the lines after it from being imported.
func isJobFile(name string, start []byte) bool {
	if jsonDocumentStart.Match(start) {
		return true
	}
	var first json.RawMessage
	if json.NewDecoder(bytes.NewReader(start)).Decode(&first) == nil && first[0] == '{' {
		return bytes.Contains(first, []byte("\n"))
	}
	for line := range bytes.Lines(start) {
		if line[0] == '{' && json.Valid(line) {
			return false
		}
	}
	firstLine, _, _ := bytes.Cut(bytes.TrimSpace(start), []byte("\n"))
	if string(bytes.TrimSpace(firstLine)) == "{" || yamlStart.Match(start) {
		return true
	}
	_, isForeign := convert.Detect(name, start[:bytes.LastIndexByte(start, '\n')+1])
	return isForeign
}
