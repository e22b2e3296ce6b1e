// Package durable applies the commands of durable steps: the entries that handlers record (Recorder), signals (Signals), and what the
// end of an execution means for its parent and its children (Relatives). Its parts belong to one fsm.Machine and are not safe for
// concurrent use.
package durable

import (
	"cmp"
	"strconv"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Recorder adds entries to the journals of leased executions.
type Recorder struct {
	Tx         *txn.Tx
	Journals   *journals.Table
	Settings   *settings.Cache
	Status     *jobstore.Status
	Executions *executions.Store
	Attempts   *executions.Tracker
	Creator    *jobs.Creator
}

// valueBytesPerUnit converts the stored values that a log entry returns into Tx.Searched, which limits them to about 2.5 MB.
const valueBytesPerUnit = 256

// Record adds an entry, or returns the one that has its name.
func (rc *Recorder) Record(w *storagev1.JournalWrite) result.Item {
	id, err := rc.Tx.ParseExecutionID(w.ExecutionId)
	if err != nil {
		return result.Item{Refusal: result.Invalid("execution_id", "malformed")}
	}
	hasOutcomes := rc.Tx.Meta.Level >= bound.StepOutcomeLevel
	if !hasOutcomes {
		w = withoutOutcomes(w)
	}
	if rc.Tx.Meta.Level < bound.SafeDefaultsLevel && (w.RecordsFailures || w.Failure != nil && len(w.Value) > 0) {
		w = withoutDetails(w)
	}
	if r := writeRefusal(w); r != nil {
		return result.Item{Refusal: r}
	}
	e := rc.Attempts.Leased(w.Fencing, &id)
	if e == nil || rc.Settings.TenantGone(id.Tenant) {
		rc.Tx.Meta.StaleTotal++
		return result.Item{Refusal: result.LeaseEnded()}
	}
	j := rc.Journals.Open(e)
	if j.IsLost(e) {
		return result.Item{Refusal: result.LeaseEnded()}
	}
	item := rc.write(e, j, w)
	if hasOutcomes && item.Refusal == nil {
		item.Journal = j.Status(e, rc.Tx.Stamp)
	}
	return item
}

// withoutOutcomes returns w as a replica below bound.StepOutcomeLevel may see it.
func withoutOutcomes(w *storagev1.JournalWrite) *storagev1.JournalWrite {
	return &storagev1.JournalWrite{
		ExecutionId: w.ExecutionId, Fencing: w.Fencing, Name: w.Name, Kind: w.Kind, Value: w.Value,
		UntilMs: w.UntilMs, DelayMs: w.DelayMs, HasDelay: w.HasDelay, Signals: w.Signals, Children: w.Children, Child: w.Child,
	}
}

// withoutDetails returns w without what has an effect only from bound.SafeDefaultsLevel.
func withoutDetails(w *storagev1.JournalWrite) *storagev1.JournalWrite {
	w = w.CloneVT()
	w.RecordsFailures = false
	if w.Failure != nil && len(w.Value) <= bound.MaxResultBytes { // a larger value is refused at every level
		w.Value = nil
	}
	return w
}

func (rc *Recorder) write(e *storagev1.Execution, j *journals.Journal, w *storagev1.JournalWrite) result.Item {
	if len(w.Finish) > 0 {
		return rc.finishEnded(e, j, w)
	}
	if len(w.Interrupted) > 0 {
		return rc.interrupt(e, j, w.Interrupted)
	}
	entry, kind := j.Entry(w.Name), kindOf(w)
	switch {
	case kind == storagev1.JournalKind_JOURNAL_KIND_RUN && (entry == nil || isFurtherCall(entry, w)):
		return rc.recordCall(e, j, entry, w)
	case entry != nil:
		return rc.revisit(e, j, entry, kind)
	}
	return rc.add(e, j, w)
}

// interrupt stores which calls the cancellation interrupts, unless that is known, and returns its entry.
func (rc *Recorder) interrupt(e *storagev1.Execution, j *journals.Journal, names []string) result.Item {
	entry := j.Cancellation().CloneVT()
	if entry == nil {
		return result.Item{Refusal: result.Invalid("interruption", "the journal has no cancellation")}
	}
	if len(entry.Interrupted) > 0 {
		if r := rc.chargeValue(entry); r != nil {
			return result.Item{Refusal: r}
		}
		return result.Item{Entry: entry, Duplicate: true}
	}
	rc.Journals.Interrupt(j, entry, names)
	rc.saveProgress(e, j)
	return result.Item{Entry: entry}
}

// add adds a sleep, a wait or a child.
func (rc *Recorder) add(e *storagev1.Execution, j *journals.Journal, w *storagev1.JournalWrite) result.Item {
	entry := &storagev1.JournalEntry{Name: w.Name, Kind: w.Kind, State: storagev1.JournalState_JOURNAL_STATE_PENDING, Attempt: e.Attempt}
	entry.RecordsFailures = w.RecordsFailures
	if w.Kind != storagev1.JournalKind_JOURNAL_KIND_CHILD {
		if r := rc.beginWait(j, entry, w); r != nil {
			return result.Item{Refusal: r}
		}
	}
	if err := j.CheckEntry(entry); err != nil {
		return result.Item{Refusal: result.Invalid("name", "%v", err)}
	}
	if w.Kind == storagev1.JournalKind_JOURNAL_KIND_CHILD {
		if r := rc.startChild(e, j, entry, w); r != nil {
			return result.Item{Refusal: r}
		}
	}
	if w.Kind == storagev1.JournalKind_JOURNAL_KIND_WAIT {
		j.ContestChildren(entry)
	}
	j.Add(entry)
	rc.Tx.Meta.JournalEntriesTotal++
	rc.saveProgress(e, j)
	return result.Item{Entry: entry}
}

// beginWait fills in a new sleep or wait, with its outcome if it has one already.
func (rc *Recorder) beginWait(j *journals.Journal, entry *storagev1.JournalEntry, w *storagev1.JournalWrite) *result.Refusal {
	for _, name := range w.Children {
		if j.Entry(name).GetKind() != storagev1.JournalKind_JOURNAL_KIND_CHILD {
			return result.Invalid("wait.children", "%q is not a child of this execution", name)
		}
	}
	entry.Signals, entry.Children, entry.DeadlineMs = w.Signals, w.Children, w.UntilMs
	if w.HasDelay {
		entry.DeadlineMs = rc.Tx.Stamp + w.DelayMs
	}
	j.Resolve(entry)
	return rc.chargeValue(entry)
}

// revisit returns a stored entry, after finishing it if it is a sleep or a wait that has ended.
func (rc *Recorder) revisit(e *storagev1.Execution, j *journals.Journal, entry *storagev1.JournalEntry, kind storagev1.JournalKind) result.Item {
	if entry.Kind != kind {
		return result.Item{Refusal: result.Invalid("name", "%q is recorded as a %s, so a %s needs another name", entry.Name, kindName(entry.Kind), kindName(kind))}
	}
	if !j.Resolve(entry) {
		if r := rc.chargeValue(entry); r != nil {
			return result.Item{Refusal: r}
		}
		return result.Item{Entry: entry, Duplicate: true}
	}
	if r := rc.finish(j, entry); r != nil {
		return result.Item{Refusal: r}
	}
	rc.saveProgress(e, j)
	return result.Item{Entry: entry, Duplicate: true}
}

// finishEnded finishes those of the named sleeps and waits that have ended. To keep their order, it stops at the first one that it
// cannot finish, and refuses the write if it has finished none by then.
func (rc *Recorder) finishEnded(e *storagev1.Execution, j *journals.Journal, w *storagev1.JournalWrite) result.Item {
	var pending []*storagev1.JournalEntry
	var read uint32
	for _, name := range w.Finish {
		entry := j.Entry(name)
		read += journals.WaitRows(entry)
		if read > w.FinishRows {
			break
		}
		pending = append(pending, entry)
	}
	ended, _ := j.Ended(pending, rc.Tx.Stamp)
	for i, entry := range ended {
		r := rc.finish(j, entry)
		if r != nil && i == 0 {
			return result.Item{Refusal: r}
		}
		if r != nil {
			break
		}
	}
	if len(ended) > 0 {
		rc.saveProgress(e, j)
	}
	return result.Item{}
}

// finish stores the outcome of a sleep or a wait that has ended.
func (rc *Recorder) finish(j *journals.Journal, entry *storagev1.JournalEntry) *result.Refusal {
	if r := rc.chargeValue(entry); r != nil {
		return r
	}
	if err := j.CheckBytes(entry.Name, uint64(len(entry.Value))); err != nil {
		return result.Invalid("name", "%v", err)
	}
	j.Finish(entry)
	return nil
}

// chargeValue limits the stored values that one log entry copies and returns. The leader cannot, because commands do not show them.
func (rc *Recorder) chargeValue(entry *storagev1.JournalEntry) *result.Refusal {
	size := len(entry.Value)
	if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_RUN {
		size += len(entry.Error)
	}
	if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CANCELLATION {
		size = int(rows.JournalBytes(entry))
	}
	cost := size / valueBytesPerUnit
	if cost > 0 && rc.Tx.Searched >= bound.MaxFindRows {
		return result.Refuse(result.Moved, "too many large values were requested at once; send the item again")
	}
	rc.Tx.Searched += cost
	return nil
}

// saveProgress saves a changed journal, and makes the current attempt the first that counts towards the retry policy.
func (rc *Recorder) saveProgress(e *storagev1.Execution, j *journals.Journal) {
	j.Save()
	if e.HasJournal && e.BudgetBase == e.Attempt-1 && e.BudgetStartedMs == 0 && e.FailedStep == "" {
		return
	}
	e.HasJournal, e.BudgetBase = true, e.Attempt-1
	e.FailedStep = "" // the entry may compensate for that failure
	if e.BudgetStartedMs != 0 {
		e.BudgetStartedMs = rc.Tx.Meta.ClockMs
	}
	rc.Executions.PutLease(e)
}

// startChild creates the job of a new entry, in its parent's slot.
func (rc *Recorder) startChild(
	e *storagev1.Execution, j *journals.Journal, entry *storagev1.JournalEntry, w *storagev1.JournalWrite,
) *result.Refusal {
	parent := &storagev1.Parent{ExecutionId: keys.ExecutionID(e), OneShot: e.OneShot, Name: entry.Name, Depth: e.Parent.GetDepth() + 1}
	parent.Outlives = rc.Tx.Meta.Level >= bound.SafeDefaultsLevel
	if rows.IsStep(e) {
		parent.Depth = rc.Status.JobOf(e).GetParent().GetDepth() + 1
	}
	if parent.Depth > bound.MaxChildDepth {
		return result.Invalid("child", "children can be nested at most %d deep", bound.MaxChildDepth)
	}
	tag, ok := keys.ChildTag(e.JobId)
	if !ok || len(tag) > bound.MaxParentTagBytes+len("{}") {
		return result.Invalid("child", "job %q cannot have children, because their ids begin with its {tag}, or else with its id as a tag; "+
			"that must have at most %d characters and no '}'", e.JobId, bound.MaxParentTagBytes)
	}
	suffix := idhash.Derive("child", parent.ExecutionId, entry.Name, strconv.Itoa(int(j.Generation)))
	entry.ChildJobId = tag + suffix
	if w.WithKeyScope && rc.Tx.Meta.Level >= bound.RelativesLevel {
		// Unlike the child's execution id, this is the same if the parent starts the child again after a restore or an undelete.
		scope := cmp.Or(rows.KeyScope(e), parent.ExecutionId)
		parent.KeyScope = idhash.Derive("child-key-scope", scope, entry.Name, strconv.Itoa(int(j.ChildGeneration)))
	}
	c := w.Child.CloneVT()
	c.Tenant, c.JobId, c.Hash, c.KeyHash, c.AutoTag = e.Tenant, entry.ChildJobId, []byte(suffix[:8]), 0, false
	return rc.Creator.CreateChild(c, parent)
}
