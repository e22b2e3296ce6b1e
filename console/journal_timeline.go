package console

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxShownEntryText limits the characters that the timeline shows of a value. The rest can be downloaded.
const maxShownEntryText = 300

// journalRow is an entry in the timeline of a journal.
type journalRow struct {
	*v1.JournalEntry
	Title, Noun string
	Status      badge
	// IsAwaited is set for a pending entry that the execution may still be waiting for.
	IsAwaited bool
	// Start is when the entry began, and end when it finished. While it is awaited, end is the present.
	Start    *timestamppb.Timestamp
	end      time.Time
	Duration string
	Bar      *timelineBar
	Facts    []string
	// DeadlineLabel says what happens at the entry's deadline. It is empty if the deadline no longer matters.
	DeadlineLabel string

	// ID is the id of the element with the value and the error. It changes when they may have changed.
	ID                       string
	Value, Failure, Download string
	// Protected names what protection applies to: the value or the error.
	Protected string
	protection
}

// timelineBar has the ends of a row's bar, as percentages of the time that the page covers.
type timelineBar struct{ From, To string }

var entryNouns = map[v1.JournalKind]string{
	v1.JournalKind_JOURNAL_KIND_RUN: "step", v1.JournalKind_JOURNAL_KIND_CHILD: "child job",
}

var deadlineLabels = map[v1.JournalKind]string{
	v1.JournalKind_JOURNAL_KIND_RUN: "next attempt at", v1.JournalKind_JOURNAL_KIND_SLEEP: "ends at",
	v1.JournalKind_JOURNAL_KIND_WAIT: "times out at", v1.JournalKind_JOURNAL_KIND_CANCELLATION: "cleanup must end by",
}

func isCancellation(entry *v1.JournalEntry) bool {
	return entry.Kind == v1.JournalKind_JOURNAL_KIND_CANCELLATION
}

// mayAwait reports whether an unfinished execution may be waiting for a pending entry. The loser of a race stays pending, which shows
// only once the handler is suspended without it.
func mayAwait(e *v1.Execution, entry *v1.JournalEntry) bool {
	s := e.Suspension
	switch {
	case s == nil, entry.ChildJobId != "":
		return true
	case entry.Deadline != nil && (s.Deadline == nil || entry.Deadline.AsTime().Before(s.Deadline.AsTime())):
		return false
	}
	return s.MoreSignals || !slices.ContainsFunc(entry.Signals, func(name string) bool { return !slices.Contains(s.Signals, name) })
}

// newJournalRow presents an entry. cancellation is the journal's entry of that kind, if it is on the same page.
func newJournalRow(r *request, e *v1.Execution, entry, cancellation *v1.JournalEntry) journalRow {
	isUnfinished := e.State < v1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	isPending := entry.State == v1.JournalState_JOURNAL_STATE_PENDING
	// A step can outlast the cancellation, because it may be a compensation.
	mayContinue := statename.IsRetryingStep(entry) && !slices.Contains(cancellation.GetInterrupted(), entry.Name)
	isInterrupted := isPending && entry.ChildJobId == "" && entry.Position < cancellation.GetFinishOrder() && !mayContinue
	row := journalRow{
		JournalEntry: entry, Title: jobtitle.Line(entry.Name), Noun: cmp.Or(entryNouns[entry.Kind], formatEnum(entry.Kind)),
		Status: badgeOfWord(statename.EntryState(entry)), Facts: entryFacts(entry),
		IsAwaited: isPending && isUnfinished && !isInterrupted && mayAwait(e, entry),
	}
	switch {
	case isCancellation(entry):
		row.Title, row.Noun, row.Status = "Cancellation", "", badge{Label: "Requested", Tone: "warn"}
	case isPending && !row.IsAwaited && entry.ChildJobId == "": // a child can outlive its parent
		row.Status = badge{Label: "Not awaited", Tone: "neutral"}
	case row.IsAwaited && !statename.IsRetryingStep(entry):
		row.Status.Tone = "accent"
	}
	if entry.Deadline != nil && (row.IsAwaited || isCancellation(entry) && isUnfinished) {
		row.DeadlineLabel = deadlineLabels[entry.Kind]
	}
	row.setTimes(r.now)
	if isInterrupted {
		row.end = cancellation.FinishTime.AsTime()
	}
	row.setOutcome(r, e)
	return row
}

// entryFacts returns the short phrases below an entry's title.
func entryFacts(entry *v1.JournalEntry) []string {
	attempts := statename.EntryAttempts(entry)
	if attempts != "" {
		attempts = "attempts: " + attempts
	}
	facts := []string{attempts, statename.EntryDetail(entry), statename.StepPolicy(entry.Policy, formatDuration)}
	return slices.DeleteFunc(facts, func(text string) bool { return text == "" })
}

func (row *journalRow) setTimes(now time.Time) {
	start := row.CreateTime.AsTime()
	hasOneCall := row.Failures == 0 || row.Failures == 1 && row.State != v1.JournalState_JOURNAL_STATE_DONE
	if hasOneCall { // a step is recorded when its first call ends, and only the length of its latest call is kept
		start = start.Add(-row.RunTime.AsDuration())
	}
	row.Start, row.end = timestamppb.New(start), cmp.Or(row.FinishTime, row.CreateTime).AsTime()
	if row.IsAwaited && now.After(row.end) { // this node's clock may be behind the leader's
		row.end = now
	}
	took, elapsed := statename.EntryDuration(row.JournalEntry), formatRoughDuration(row.end.Sub(start))
	switch {
	case row.IsAwaited:
		row.Duration = elapsed + " so far"
	case !hasOneCall && row.FinishTime != nil:
		row.Duration = elapsed + " with retries"
	case hasOneCall && took != nil:
		row.Duration = formatRoughDuration(took.AsDuration())
	}
	if took != nil && (row.IsAwaited || !hasOneCall) {
		row.Facts = append(row.Facts, "the latest attempt took "+formatRoughDuration(took.AsDuration()))
	}
}

func (row *journalRow) setOutcome(r *request, e *v1.Execution) {
	row.ID = fmt.Sprintf("entry-%d-%d-%d-%d", e.RequeuesTotal, row.Position, row.State, row.Failures)
	row.Failure = statename.EntryError(row.JournalEntry)
	if row.Failure != "" && row.Failures > 0 && row.State == v1.JournalState_JOURNAL_STATE_DONE {
		row.Failure = fmt.Sprintf("Attempt %d: %s", row.Failures, row.Failure)
	}
	switch isDone := row.State == v1.JournalState_JOURNAL_STATE_DONE; {
	case row.Kind == v1.JournalKind_JOURNAL_KIND_SLEEP, isCancellation(row.JournalEntry):
	case isDone:
		row.Protected = "value"
	case row.Failures > 0, row.ChildJobId != "" && row.State != v1.JournalState_JOURNAL_STATE_PENDING:
		row.Protected = "error"
	}
	row.protection = r.protectionOf(row.Redacted && row.Protected != "", e.Tenant, e.Queue)
	if row.State == v1.JournalState_JOURNAL_STATE_FAILED { // its result has details that only an SDK reads
		return
	}
	if isPlainText(row.Result) {
		row.Value = truncate(maxShownEntryText, string(row.Result))
	}
	if row.Value != string(row.Result) {
		position := fmt.Sprint(row.Position)
		row.Download = r.link("journal-download", "id", e.Id, journalPageField, r.value(journalPageField), "position", position)
	}
}

// placeBars puts the rows on one time axis, and returns its length. If no time has passed, there are no bars, and it returns "".
func placeBars(rows []journalRow) (span string) {
	if len(rows) == 0 {
		return ""
	}
	first := slices.MinFunc(rows, func(a, b journalRow) int { return a.Start.AsTime().Compare(b.Start.AsTime()) }).Start.AsTime()
	length := slices.MaxFunc(rows, func(a, b journalRow) int { return a.end.Compare(b.end) }).end.Sub(first)
	if length <= 0 {
		return ""
	}
	percent := func(t time.Time) string { return fmt.Sprintf("%.2f%%", 100*t.Sub(first).Seconds()/length.Seconds()) }
	for i, row := range rows {
		rows[i].Bar = &timelineBar{From: percent(row.Start.AsTime()), To: percent(row.end)}
	}
	return formatRoughDuration(length)
}
