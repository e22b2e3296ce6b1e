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

// Detect returns the format of a file from its name and content, or false if it has none of the formats.
func Detect(name string, content []byte) (Format, bool) {
	text, err := new(conversion).decode(content)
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
	// systemEntry matches an entry for a user that no program is named after.
	systemEntry = regexp.MustCompile(`(?m)^[ \t]*-?(@\w+|[\d*]\S*([ \t]+\S+){4})[ \t]+(root|www-data|nobody)[ \t]+\S`)
	// systemLegend matches the comment that names the columns of a system crontab.
	systemLegend = regexp.MustCompile(`(?mi)^#.*(dow|\*)[ \t]+user(-?name)?[ \t]+command`)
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
	isLegend := hasHeader && isCrontab && strings.HasPrefix(h.headings[0], "#")
	if hasHeader && !isLegend || h.tooWide != nil && !isCrontab && !isStructured || extension == ".csv" || extension == ".tsv" {
		return CSV
	}
	if !isCrontab {
		return ""
	}
	dir := filepath.Base(filepath.Dir(name))
	if dir == "cron.d" || dir == "etc" && filepath.Base(name) == "crontab" || systemEntry.MatchString(text) || systemLegend.MatchString(text) {
		return SystemCrontab
	}
	return Crontab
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
