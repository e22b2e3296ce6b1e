package console

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// journalPageField has the page token of a journal. A job's page uses pageTokenField for its timeline.
const journalPageField = "journal"

// journalView is the data of the parts in parts-journal.html: one page of an execution's journal.
type journalView struct {
	Execution              *v1.Execution
	Rows                   []journalRow
	Total, PendingChildren uint32
	Pager                  pager
	// Forgettable names the rows that a requeue can remove.
	Forgettable []string
	CanSignal   bool
	// AwaitedSignals are those of the suspension, and of the awaited rows.
	AwaitedSignals []string
	// Span is the length of time that the bars of the rows share. It is empty if they have none.
	Span string
	// Problem is set if the entries could not be read.
	Problem *problem
}

// loadJournal returns nil if e is nil or has no journal.
func loadJournal(r *request, e *v1.Execution) *journalView {
	if !e.GetHasJournal() {
		return nil
	}
	token := r.value(journalPageField)
	res, err := call(r, r.api.Journals.GetJournal, &v1.GetJournalRequest{Id: e.Id, PageToken: token})
	acceptsSignals := e.State < v1.ExecutionState_EXECUTION_STATE_SUCCEEDED || e.State == v1.ExecutionState_EXECUTION_STATE_DEAD
	j := &journalView{
		Execution: e, Total: res.GetTotalEntries(), PendingChildren: res.GetPendingChildren(), Problem: problemOf(err),
		CanSignal: acceptsSignals && r.can(access.Write, e.Tenant, e.Queue), AwaitedSignals: slices.Clone(e.Suspension.GetSignals()),
	}
	if token != "" {
		j.Pager.First = r.here(journalPageField, "") + "#journal"
	}
	if next := res.GetNextPageToken(); next != "" {
		j.Pager.Next = r.here(journalPageField, next) + "#journal"
	}
	var cancellation *v1.JournalEntry
	if i := slices.IndexFunc(res.GetEntries(), isCancellation); i >= 0 {
		cancellation = res.Entries[i]
	}
	for _, entry := range res.GetEntries() {
		row := newJournalRow(r, e, entry, cancellation)
		j.Rows = append(j.Rows, row)
		isPendingChild := entry.ChildJobId != "" && entry.State == v1.JournalState_JOURNAL_STATE_PENDING
		if entry.Kind != v1.JournalKind_JOURNAL_KIND_SIGNAL && !isCancellation(entry) && !isPendingChild {
			j.Forgettable = append(j.Forgettable, entry.Name)
		}
		if row.IsAwaited {
			j.AwaitedSignals = append(j.AwaitedSignals, entry.Signals...)
		}
	}
	slices.Sort(j.AwaitedSignals)
	j.AwaitedSignals = slices.Compact(j.AwaitedSignals)
	j.Span = placeBars(j.Rows)
	return j
}

// onlyAwaitsRetries reports whether the execution is suspended only until a step is retried, which Execution does not tell from a
// sleep. j may be nil.
func (j *journalView) onlyAwaitsRetries() bool {
	if j == nil {
		return false
	}
	s := j.Execution.Suspension
	return s != nil && len(s.Signals) == 0 && s.Children == 0 && slices.ContainsFunc(j.Rows, func(row journalRow) bool {
		return statename.IsRetryingStep(row.JournalEntry) && proto.Equal(row.Deadline, s.Deadline)
	})
}

// downloadJournalValue sends the value of a journal entry as a file.
func downloadJournalValue(r *request) error {
	res, err := call(r, r.api.Journals.GetJournal, &v1.GetJournalRequest{Id: r.value("id"), PageToken: r.value(journalPageField)})
	if err != nil {
		return err
	}
	i := slices.IndexFunc(res.Entries, func(entry *v1.JournalEntry) bool { return fmt.Sprint(entry.Position) == r.value("position") })
	if i < 0 {
		return badInput("this page of the journal has no such entry; reload the execution's page")
	}
	return r.sendValue("value", res.Entries[i].Result, res.Entries[i].Redacted)
}

func signalExecution(r *request) (err error) {
	req := &v1.SignalExecutionRequest{Id: r.value("id"), Name: r.form.Get("name")} // a name may begin or end with a space
	if text := r.value("payload"); text != "" {
		if req.Payload, err = userinput.CompactJSON([]byte(text)); err != nil {
			return badInput("the payload %v; put text in double quotes", err)
		}
	}
	if _, err := call(r, r.api.Journals.SignalExecution, req); err != nil {
		return err
	}
	return r.done(r.back(r.executionAddress()), "The signal %s was sent.", jobtitle.Line(req.Name))
}

// scheduledExecution returns the execution of a one-shot job, or nil if it has none that can be read.
func (r *request) scheduledExecution(job *v1.Job, rows []timelineRow) *v1.Execution {
	id := job.LastRun.GetExecutionId()
	for _, row := range rows { // a job that is not due has no last run, but it can have signals
		if row.Kind == v1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
			id = cmp.Or(id, row.ExecutionId)
		}
	}
	if id == "" {
		return nil
	}
	return r.peekExecution(id)
}

// peekExecution reads an execution at most once for a page that also works without it. It returns nil after an error.
func (r *request) peekExecution(id string) *v1.Execution {
	e, isKnown := r.peeked[id]
	if !isKnown {
		res, _ := callRedacted(r, r.api.Executions.GetExecution, &v1.GetExecutionRequest{Id: id})
		e = res.GetExecution()
		r.peeked[id] = e
	}
	return e
}

// runState presents the state of a last run, an occurrence or a failure. Those do not say whether an execution is suspended, so it
// reads one that may be. currentError is the execution's error, if that is known: a suspended execution has none.
func (r *request) runState(id string, state v1.ExecutionState, currentError string) badge {
	if state != v1.ExecutionState_EXECUTION_STATE_RETRYING || currentError != "" {
		return stateOutcome(state)
	}
	if e := r.peekExecution(id); e != nil {
		return executionState(e)
	}
	return badge{Label: labelOf(statename.RetryingOrSuspended), Tone: "neutral"}
}

// RunState is request.runState for templates.
func (v view) RunState(id string, state v1.ExecutionState, currentError string) badge {
	return v.r.runState(id, state, currentError)
}

// executionState presents the state of an execution. The names of awaited signals can be long, so only the reason has them.
func executionState(e *v1.Execution) badge {
	s := e.Suspension
	if s == nil {
		return stateOutcome(e.State)
	}
	label := "Waiting for a signal"
	if len(s.Signals) == 0 {
		label = labelOf(statename.Execution(e))
	}
	return badge{Label: label, Tone: "neutral", Reason: "It is " + statename.Execution(e) + "."}
}
