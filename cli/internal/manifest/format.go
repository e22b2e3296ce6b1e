package manifest

import (
	"bytes"
	"fmt"
	"regexp"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
)

// sniffBytes is how much of a file's start decides its format.
const sniffBytes = 64 << 10

var (
	bracketStart = regexp.MustCompile(`^\s*[\[{]`)
	// flowStart matches YAML's flow style where it differs from JSON: the first key is not in double quotes.
	flowStart = regexp.MustCompile(`^[\s\[{]*[A-Za-z_'#&<]`)
)

// isJSON reports whether a file that begins with start is JSON. Such a file is not retried as YAML, which would read a typing
// mistake as a string.
func isJSON(start []byte) bool { return bracketStart.Match(start) && !flowStart.Match(start) }

var foreignNames = map[convert.Format]string{
	convert.Crontab: "a crontab", convert.SystemCrontab: "a crontab",
	convert.Kubernetes: "a Kubernetes CronJob manifest", convert.CSV: "a CSV file",
}

// foreignFormat returns an error that names the format of a file that carillon convert reads, and nil for any other file.
func foreignFormat(name string, start []byte) *syntaxError {
	if len(start) == sniffBytes {
		start = start[:bytes.LastIndexByte(start, '\n')+1]
	}
	format, ok := convert.Detect(name, start)
	if !ok {
		return nil
	}
	return &syntaxError{text: fmt.Sprintf("looks like %s; turn it into a job file with 'carillon convert %s'", foreignNames[format], name)}
}
