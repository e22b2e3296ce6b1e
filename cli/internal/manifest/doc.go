// Package manifest reads, writes and compares job definition files. Package cli uses it for apply, jobs export and jobs import.
//
// A file is YAML or JSON. It is UTF-8 or UTF-16, and each document in it is one job, a list of jobs or {"jobs": [...]}. Fields
// have the JSON names of the API's JobSpec. Durations, times, enum values and schedules take the same forms as in flags and REST,
// such as 90s or 7d, and a payload is text, JSON, base64 or a path to a file.
//
// Decoding is strict: an unknown field or invalid value is reported as a Fault with its file, line and field. The package never
// calls a server, so it leaves semantic checks, such as whether a schedule ever fires, to the server. It does check
// the graph of a workflow's steps. Files are read one document at a time, within the limits in limits.go.
//
// The package keeps no state between calls, so its functions are safe for concurrent use. A Writer is not.
package manifest

import (
	"fmt"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Job is a job definition in a file.
type Job struct {
	// Spec is the definition as written, without defaults applied.
	Spec *carillonv1.JobSpec
	// Version is the version that the stored job must have to be updated. Zero means any version.
	Version uint64
	// Pause has the reason, author, end and resume rule of the pause of a job that starts paused. It may be nil.
	Pause *carillonv1.PauseJobRequest
	// File and Line locate the definition. File is "-" for standard input.
	File string
	Line int
}

// Fault describes one problem in a file.
type Fault struct {
	File string
	// Line is 0 if the file as a whole is at fault.
	Line int
	// Field is the path of the offending field, such as schedule.cron.lines[2]. It is empty if the fault concerns no field.
	Field string
	Text  string
}

func (f Fault) String() string {
	var b strings.Builder
	b.WriteString(f.File)
	if f.Line > 0 {
		fmt.Fprintf(&b, ":%d", f.Line)
	}
	b.WriteString(": ")
	if f.Field != "" {
		b.WriteString(f.Field + " ")
	}
	return b.String() + f.Text
}

// Faults is an error that lists the problems found in the files.
type Faults []Fault

// Error returns one line per fault, for at most twenty faults.
func (f Faults) Error() string { return strings.Join(f.Lines(), "\n") }

// Lines returns the lines of Error. They quote file names and keys as they are, which may include line breaks.
func (f Faults) Lines() []string {
	var lines []string
	for _, fault := range f[:min(len(f), maxShownFaults)] {
		lines = append(lines, fault.String())
	}
	if more := len(f) - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return lines
}
