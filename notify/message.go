package notify

import (
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/carillon-scheduler/carillon/internal/attemptlog"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Kind is what a message reports.
type Kind string

// The kinds of messages.
const (
	// Failed means that an execution became a dead letter.
	Failed Kind = "failed"
	// Missed means that a run expired, or was skipped by the job's catch-up policy.
	Missed Kind = "missed"
	// Overlapped means that a run was skipped because an earlier one had not finished.
	Overlapped Kind = "overlapped"
	// Recovered means that a job has succeeded after one of those problems.
	Recovered Kind = "recovered"
	// Gap means that events were removed before the notifier could read them.
	Gap Kind = "gap"
	// Test is the kind of [Notifier.SendTest].
	Test Kind = "test"
)

// Message is one notification. Its details are those of the last affected run, also in a
// recovery. Error and Log come from the job's worker; they have no control characters other
// than tabs and Log's line breaks, but a destination must escape them for its markup.
type Message struct {
	// ID stays the same if the message is sent again.
	ID   string
	Kind Kind
	// RecoveredFrom is the problem that has ended, if Kind is Recovered.
	RecoveredFrom        Kind
	Tenant, Queue, JobID string
	// Jobs lists some of the affected jobs when one message covers several jobs of a queue.
	Jobs []string
	// Recipients is the result of Config.Recipients, or empty.
	Recipients []string
	// Count is the number of runs that this message reports. Total also includes those of
	// the incident's earlier messages, and Since is when the incident began.
	Count, Total uint64
	Since        time.Time
	// Time is when the problem occurred, and Scheduled when the run was due.
	Time, Scheduled time.Time
	// ExecutionID is empty if the run was skipped, and Attempt is 0 unless it failed. A workflow run has no attempts.
	ExecutionID string
	Attempt     uint32
	// Error is the first line of the attempt's error, or the reason why the run did not start.
	Error string
	// Log is the end of the attempt's output.
	Log string
	// URL is the console's page for the execution, or else for the job.
	URL string
}

// isAboutFailure reports whether Error and Log are the output of a worker.
func (m *Message) isAboutFailure() bool {
	return m.Attempt != 0 || m.ExecutionID != "" && (m.Kind == Failed || m.RecoveredFrom == Failed)
}

// Subject returns a summary in one line. Its only variable parts are numbers and ids.
func (m *Message) Subject() string { return m.subject(func(id string) string { return id }) }

func (m *Message) subject(quote func(id string) string) string {
	switch {
	case m.Kind == Test:
		return "Test notification"
	case m.Kind == Gap:
		return "Some notifications may be missing"
	case m.Kind == Recovered:
		return fmt.Sprintf("Job %s recovered after %s", quote(m.JobID), runs(m.Count, m.RecoveredFrom))
	case len(m.Jobs) > 0:
		return fmt.Sprintf("Queue %s had %s of further jobs", quote(m.Queue), runs(m.Count, m.Kind))
	case m.Kind == Failed && m.Total == 1:
		return fmt.Sprintf("Job %s failed", quote(m.JobID))
	case m.Total > m.Count:
		return fmt.Sprintf("Job %s had %s since the last message", quote(m.JobID), runs(m.Count, m.Kind))
	}
	return fmt.Sprintf("Job %s had %s", quote(m.JobID), runs(m.Count, m.Kind))
}

// runs returns a phrase such as "3 failed runs".
func runs(n uint64, kind Kind) string {
	if kind == Overlapped {
		kind = "skipped"
	}
	if n == 1 {
		return fmt.Sprintf("1 %s run", kind)
	}
	return fmt.Sprintf("%d %s runs", n, kind)
}

type field struct{ name, value string }

// fields returns the message's details, except for its log and link.
func (m *Message) fields() []field {
	switch m.Kind {
	case Test:
		return nil
	case Gap:
		return []field{{"Reason", "events were removed by retention or a restore before they were read; check the console for failures"}}
	}
	fields := []field{{"Job", m.JobID}, {"Tenant", m.Tenant}, {"Queue", m.Queue}}
	if len(m.Jobs) > 0 {
		fields = append(fields, field{"Jobs include", strings.Join(m.Jobs, ", ")})
	} else if m.Total > 1 {
		fields = append(fields, field{"Total", fmt.Sprintf("%d runs since %s", m.Total, timeText(m.Since))})
	}
	run, why := "Scheduled", "Error"
	if !m.isAboutFailure() {
		why = "Reason"
	}
	if m.Kind == Recovered {
		run, why = "Last affected run", "Last "+strings.ToLower(why)
	}
	return append(fields, field{run, timeText(m.Scheduled)}, field{why, m.Error})
}

func timeText(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// Text returns the message as plain text. The log is indented, so that none of its lines
// can pass for a field.
func (m *Message) Text() string {
	var b strings.Builder
	b.WriteString(m.Subject() + ".\n\n")
	for _, f := range append(m.fields(), field{"Console", m.URL}) {
		b.WriteString(f.name + ": " + f.value + "\n")
	}
	if m.Log != "" {
		b.WriteString("\nEnd of the log:\n")
		for line := range strings.SplitSeq(m.Log, "\n") {
			b.WriteString("  " + line + "\n")
		}
	}
	return b.String()
}

// These limit Message.Log, which must fit in a command's environment variable.
const (
	maxLogLines = 30
	maxLogBytes = 16 << 10
)

// logText joins the lines of a log.
func logText(lines []*carillonv1.LogLine) string {
	texts := make([]string, len(lines))
	for i, line := range lines {
		texts[i] = attemptlog.Text(line)
	}
	text := printable(strings.Join(texts, "\n"))
	return strings.ToValidUTF8(text[max(0, len(text)-maxLogBytes):], "")
}

// printable removes a terminal's escape sequences from text, and replaces other characters
// that would not be displayed as themselves.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' || unicode.IsGraphic(r) {
			return r
		}
		return unicode.ReplacementChar
	}, attemptlog.Plain(text))
}
