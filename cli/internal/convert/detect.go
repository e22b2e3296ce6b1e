package convert

import (
	"path/filepath"
	"regexp"
	"strings"
)

// Format is a kind of file that can be converted.
type Format string

// The values of Format are those of the --format flag.
const (
	Crontab Format = "crontab"
	// SystemCrontab has a user between the schedule and the command, like /etc/crontab.
	SystemCrontab Format = "system-crontab"
	Kubernetes    Format = "kubernetes"
	CSV           Format = "csv"
)

// Formats lists all formats.
var Formats = []Format{Crontab, SystemCrontab, Kubernetes, CSV}

// Detect returns the format of a file from its name and content, or false if it has none of the formats. It reports both
// kinds of crontab as Crontab.
func Detect(name string, content []byte) (Format, bool) {
	text, err := decode(content)
	if err != nil {
		return "", false
	}
	format := detect(name, text)
	return format, format != ""
}

var (
	kubernetesKind    = regexp.MustCompile(`(?m)^[ -]*kind *:|"kind"\s*:|[{,] *kind:`)
	kubernetesVersion = regexp.MustCompile(`apiVersion"?\s*:`)
	// crontabEntry matches the start of a line with a schedule.
	crontabEntry = regexp.MustCompile(`^-?(@[A-Za-z]+[ \t]|[\d*H~][\d*/,~H()-]*([ \t]+[\w*/,~?#()-]+){4}[ \t]+\S)`)
	// yamlStart matches the first line of a YAML or JSON document.
	yamlStart = regexp.MustCompile(`^(---|- |[{\[]|%YAML|[\w"'.-]+ *:(\s|$))`)
)

func detect(name, text string) Format {
	isStructured := yamlStart.MatchString(firstLine(text))
	if isStructured && kubernetesKind.MatchString(text) && kubernetesVersion.MatchString(text) {
		return Kubernetes
	}
	extension := strings.ToLower(filepath.Ext(name))
	isCrontab := !isStructured && hasCrontabEntry(text)
	h, hasHeader := findHeader(text)
	if hasHeader && !(isCrontab && isCrontabLine(h.headings[0])) || h.tooWide != nil && !isCrontab && !isStructured ||
		extension == ".csv" || extension == ".tsv" {
		return CSV
	}
	if !isCrontab {
		return ""
	}
	return Crontab
}

// isCrontabLine reports whether a line that begins with start is a comment, a variable or an entry. Any of them can contain a list
// such as id,name,date, which looks like the header of a table.
func isCrontabLine(start string) bool {
	start = strings.TrimLeft(start, " \t-")
	return strings.HasPrefix(start, "#") || assignment.MatchString(start) || entryStart.MatchString(start)
}

// firstLine returns the first line that is neither empty nor a comment, without the blanks around it.
func firstLine(text string) string {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			return line
		}
	}
	return ""
}

func hasCrontabEntry(text string) bool {
	for line := range strings.Lines(text) {
		if crontabEntry.MatchString(strings.TrimSpace(line)) {
			return true
		}
	}
	return false
}
