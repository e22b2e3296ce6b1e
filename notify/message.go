package notify

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Kind is what a message reports.
type Kind string

// The kinds of messages.
const (
	// Failed means that an execution became a dead letter, or that a workflow step failed
	// whose run the notifier does not see.
	Failed Kind = "failed"
	// Missed means that a run expired, or was skipped by the job's catch-up policy.
	Missed Kind = "missed"
	// Overlapped means that a run was skipped because an earlier one had not finished.
	Overlapped Kind = "overlapped"
	// Recovered means that a job has succeeded after one of those problems.
	Recovered Kind = "recovered"
	// Gap means that events were removed before the notifier could read them.
	Gap Kind = "gap"
	// Refused is the kind of [Notifier.ReportRefusal]. The problems are in Message.Log.
	Refused Kind = "refused"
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

	details
	// from is the result of Config.Sender.
	from string
	// onLeftOut, if set, receives the reason for each recipient that an Email gives up on.
	onLeftOut func(error)
}

// details are the parts of a message that only its subject and text show. Each is empty unless it applies.
type details struct {
	// title is what people call the job, and titles is the same for Message.Jobs.
	title  string
	titles []string
	// origin is the FILE:LINE of a crontab's line, and host is where it ran.
	origin, host string
	// step is set if the message is about that step instead of its run.
	step string
	// failedStep and item say what failed in a workflow.
	failedStep, item string
	// errorType and errorLocation are what the worker reported with the error.
	errorType, errorLocation string
	// pause is the reason for which the job's failures have paused it.
	pause string
	// sequence is the key of the sequence that the dead letter blocks.
	sequence     string
	blockedCount uint64
	blockedJobs  []string
	// links are further pages of the console.
	links []field
}

// isAboutFailure reports whether Error and Log are the output of a worker.
func (m *Message) isAboutFailure() bool {
	return m.Attempt != 0 || m.ExecutionID != "" && (m.Kind == Failed || m.RecoveredFrom == Failed)
}

// unsafeInSubject matches the characters that could end a quotation or begin a command in a script's JSON, HTML or shell code.
var unsafeInSubject = regexp.MustCompile(`[^\pL\pM\pN_.,:/=@+~{}…-]+`)

// Subject returns a summary in one line. Its variable parts are numbers, ids, and names in
// which spaces replace quotes and the shell's operators. Text begins with the exact form.
func (m *Message) Subject() string {
	return m.subject(func(name string) string {
		if name == m.JobID || name == m.Queue {
			return name
		}
		return strings.TrimSpace(unsafeInSubject.ReplaceAllString(name, " "))
	})
}

func (m *Message) exactSubject() string { return m.subject(func(name string) string { return name }) }

// logSubject leaves out the title, because whoever reads the notifier's log may not be allowed to read payloads.
func (m *Message) logSubject() string {
	untitled := *m
	if m.Kind != Refused {
		untitled.title = ""
	}
	return untitled.Subject()
}

func (m *Message) subject(quote func(name string) string) string {
	job := "Job " + quote(cmp.Or(shortTitle(m.title), m.JobID))
	if m.step != "" {
		job += ", step " + quote(m.step) + ","
	}
	switch {
	case m.Kind == Test:
		return "Test notification"
	case m.Kind == Gap:
		return "Some notifications may be missing"
	case m.Kind == Refused:
		return quote(shortTitle(m.title))
	case m.Kind == Recovered:
		return fmt.Sprintf("%s recovered after %s", job, runs(m.Count, m.RecoveredFrom))
	case len(m.Jobs) > 0:
		return fmt.Sprintf("Queue %s had %s of further jobs", quote(m.Queue), runs(m.Count, m.Kind))
	case m.pause != "":
		return job + " failed and was paused"
	case m.sequence != "":
		return job + " failed and blocks sequence " + quote(m.sequence)
	case m.Kind == Failed && m.Total == 1:
		return job + " failed"
	case m.Total > m.Count:
		return fmt.Sprintf("%s had %s since the last message", job, runs(m.Count, m.Kind))
	}
	return fmt.Sprintf("%s had %s", job, runs(m.Count, m.Kind))
}

// maxShortTitle is the number of characters of a title in a subject or a list. It is enough for any id.
const maxShortTitle = 128

// shortTitle keeps both ends of a long title, because commands often begin alike.
func shortTitle(title string) string {
	if r := []rune(title); len(r) > maxShortTitle {
		return string(r[:maxShortTitle/2]) + "…" + string(r[len(r)-maxShortTitle/2+1:])
	}
	return title
}

// effect returns what a failure has stopped besides its own run, or "".
func (m *Message) effect() string {
	switch {
	case m.pause != "":
		return "paused"
	case m.sequence != "":
		return "blocked"
	}
	return ""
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
	case Test, Refused:
		return nil
	case Gap:
		return []field{{"Reason", "events were removed by retention or a restore before they were read; check the console for failures"}}
	}
	fields := append(m.identityFields(), field{"Tenant", m.Tenant}, field{"Queue", m.Queue})
	if len(m.Jobs) > 0 {
		fields = append(fields, field{"Jobs include", cmp.Or(strings.Join(m.titles, ", "), strings.Join(m.Jobs, ", "))})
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
	fields = append(fields, field{run, timeText(m.Scheduled)}, field{why, m.Error})
	if m.errorType != "" {
		fields = append(fields, field{"Error type", m.errorType})
	}
	if m.errorLocation != "" {
		fields = append(fields, field{"Error location", m.errorLocation})
	}
	return slices.Concat(fields, m.effectFields())
}

// identityFields says what ran, beginning with what its owner wrote.
func (m *Message) identityFields() []field {
	title := field{"Title", m.title}
	if m.title == m.JobID {
		title.value = ""
	} else if m.origin != "" {
		title.name = "Command"
	}
	fields := []field{title, {"Line", m.origin}, {"Host", m.host}, {"Job", m.JobID}, {"Step", m.failedStep}, {"Item", m.item}}
	return slices.DeleteFunc(fields, func(f field) bool { return f.value == "" })
}

// effectFields says what the failure has stopped, and how to continue.
func (m *Message) effectFields() []field {
	command := func(name, id string) string {
		return fmt.Sprintf("carillon %s --tenant %s %s", name, usertext.ShellQuote(m.Tenant), usertext.ShellArgument(id))
	}
	switch {
	case m.pause != "":
		return []field{{"State", m.pause + "; it does not run until it is resumed"}, {"To resume it", command("jobs resume", m.JobID)}}
	case m.sequence == "":
		return nil
	}
	blocked := "all later jobs with this key"
	if ids := strings.Join(m.blockedJobs, ", "); m.blockedCount > uint64(len(m.blockedJobs)) {
		blocked = fmt.Sprintf("%d (%s, …)", m.blockedCount, ids)
	} else if m.blockedCount > 0 {
		blocked = fmt.Sprintf("%d (%s)", m.blockedCount, ids)
	}
	return []field{
		{"Sequence", m.sequence}, {"Blocked jobs", blocked},
		{"To retry it and then run them", command("dead-letters requeue", m.ExecutionID)},
		{"To release them without it", command("dead-letters purge", m.ExecutionID)},
	}
}

func timeText(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// Text returns the message as plain text. The log is indented, so that none of its lines
// can pass for a field.
func (m *Message) Text() string {
	var b strings.Builder
	b.WriteString(m.exactSubject() + ".\n\n")
	for _, f := range slices.Concat(m.fields(), []field{{"Console", m.URL}}, m.links) {
		b.WriteString(f.name + ": " + f.value + "\n")
	}
	if m.Log != "" {
		heading := "End of the log"
		if m.Kind == Refused {
			heading = "Problems"
		}
		b.WriteString("\n" + heading + ":\n")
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

func oneLine(text string) string { return printable(jobtitle.Line(text)) }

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
