package sim

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// journalModel is the model's record of a durable job. J1: what was committed to its journal never changes or disappears. J2: it does
// not continue early. That it continues at all is part of L1.
type journalModel struct {
	// entries are those that writes have returned, and signals holds the time of each accepted signal.
	entries map[string]*storagev1.JournalEntry
	signals map[string]int64
	// lease is the latest lease, and awaits the names that its report waits for.
	lease  *storagev1.Execution
	awaits []string
	// suspendedBy is the log entry that suspended it, or nil if it is not suspended.
	suspendedBy *entry
	// retriedIn is the number of the latest entry in which an operator retried it, or requeued one of its children.
	retriedIn int
	// isCancelled is set once its handler has been asked to stop or to clean up.
	isCancelled bool
}

// journalOf returns the record of a one-shot job's execution, which stays the same if the job is rescheduled.
func (m *model) journalOf(id keys.Identity) *journalModel {
	if id.NominalMS = 0; m.journals[id] == nil {
		m.journals[id] = &journalModel{entries: map[string]*storagev1.JournalEntry{}, signals: map[string]int64{}}
	}
	return m.journals[id]
}

func (in *entry) journal(executionID string) *journalModel {
	id, _ := keys.ParseExecutionID(executionID) // the simulated clients send only valid ids
	return in.c.model.journalOf(id)
}

func isPending(x *storagev1.JournalEntry) bool {
	return x.GetState() == storagev1.JournalState_JOURNAL_STATE_PENDING
}

// journalCommand updates the journals with an accepted command.
func (in *entry) journalCommand(cmd *storagev1.Command, r result.Result) {
	for i, w := range cmd.GetJournalWrites().GetItems() {
		switch {
		case r.Items[i].Refusal != nil:
		case len(w.Finish) > 0:
			in.finished(w)
		case w.Name == flakyStep:
			in.called(w, r.Items[i])
		default:
			in.recorded(w, r.Items[i])
		}
	}
	if s := cmd.Signal; s != nil {
		in.signalled(s, r.Items[0])
	}
	if retry := cmd.RetryExecution; retry != nil {
		in.journal(retry.ExecutionId).retriedIn = in.number
	}
	for _, c := range cmd.GetCompletions().GetItems() {
		if len(c.Awaits) > 0 && c.Fencing == in.journal(c.ExecutionId).lease.Fencing {
			in.journal(c.ExecutionId).awaits = c.Awaits
		}
		if strings.Contains(c.ExecutionId, "~"+durablePrefix) && in.journal(c.ExecutionId).lease != nil {
			in.rejoined(in.journal(c.ExecutionId))
		}
	}
	for _, e := range r.Leases {
		if isDurable(e) {
			j := in.journal(keys.ExecutionID(e))
			j.lease = e.CloneVT()
			in.checkCleanupLease(j)
		}
	}
}

// checkLeasedJournals checks J1 for new leases. It must follow the entry's events, because one of those may have requeued a child.
func (in *entry) checkLeasedJournals(leases []*storagev1.Execution) {
	for _, e := range leases {
		if isDurable(e) {
			in.checkJournal(in.journal(keys.ExecutionID(e)))
		}
	}
}

func (in *entry) signalled(s *storagev1.Signal, item result.Item) {
	j := in.journal(s.ExecutionId)
	if item.Duplicate != (j.signals[s.Name] != 0) {
		in.c.fail("J1: shard %d: {%v} got %+v after the signals %v", in.shard, s, item, j.signals)
	}
	if !item.Duplicate {
		if j.signals[s.Name] = in.stampMS; j.lease == nil {
			in.c.count(signalledEarly)
		}
	}
}

func (in *entry) recorded(w *storagev1.JournalWrite, item result.Item) {
	j := in.journal(w.ExecutionId)
	was, x := j.entries[w.Name], item.Entry.CloneVT()
	if was == nil && w.Value != nil {
		x.Value = slices.Clone(w.Value) // it is not sent back
	}
	if len(w.Interrupted) == 0 { // that write returns the cancellation, which no worker has added
		in.checkRecordsFailures(w, was, x)
	}
	switch j.entries[x.Name] = x; {
	case in.s.leases[w.Fencing] == nil || w.Fencing != j.lease.Fencing:
		in.c.fail("S2: shard %d: a write under token %d, which is not live, was accepted", in.shard, w.Fencing)
	case item.Duplicate != (was != nil), was != nil && !isSameEntry(was, x):
		in.c.fail("J1: shard %d: %s had the entry {%v}, and now has {%v}", in.shard, w.ExecutionId, was, x)
	case was == nil && w.HasDelay && x.DeadlineMs != in.stampMS+w.DelayMs:
		in.c.fail("J2: shard %d: {%v} got the deadline %d at %d", in.shard, w, x.DeadlineMs, in.stampMS)
	case (was == nil || isPending(was)) && (w.HasDelay || len(w.Signals) > 0):
		in.checkWait(j, x, was == nil)
	}
}

// checkRecordsFailures checks J1: an entry says whether the write that added it had records_failures, whichever writes follow.
func (in *entry) checkRecordsFailures(w *storagev1.JournalWrite, was, x *storagev1.JournalEntry) {
	want := was.GetRecordsFailures()
	if was == nil {
		want = w.RecordsFailures && in.level >= bound.SafeDefaultsLevel
	}
	if x.RecordsFailures != want {
		in.c.fail("J1: shard %d: {%v} got {%v} after {%v}, want records_failures %t", in.shard, w, x, was, want)
	}
}

// called checks J1 for the function with a policy: each failure is counted once, only the last keeps its details, and its outcome is
// final. J2 is about its backoff.
func (in *entry) called(w *storagev1.JournalWrite, item result.Item) {
	j := in.journal(w.ExecutionId)
	was, x := j.entries[w.Name], item.Entry.CloneVT()
	in.checkRecordsFailures(w, was, x)
	isNew := was == nil || isPending(was) && (w.Failure == nil || w.Failure.Attempt > was.Failures)
	state, failures, deadlineMS := storagev1.JournalState_JOURNAL_STATE_DONE, was.GetFailures(), int64(0)
	switch {
	case item.Duplicate == isNew, !isNew && !proto.Equal(was, x):
		in.c.fail("J1: shard %d: {%v} got {%v} after {%v}", in.shard, w, x, was)
		return
	case !isNew:
		return
	case w.Failure == nil:
		x.Value = slices.Clone(w.Value) // it is not sent back
	case failures+1 < w.Policy.MaxAttempts:
		state, failures, deadlineMS = storagev1.JournalState_JOURNAL_STATE_PENDING, failures+1, in.stampMS+w.Policy.InitialBackoffMs
	default:
		state, failures = storagev1.JournalState_JOURNAL_STATE_FAILED, failures+1
		in.c.count(functionFailed)
		if in.level >= bound.SafeDefaultsLevel {
			x.Value = slices.Clone(w.Value) // the details, which checkJournal compares with the stored ones
			in.c.count(detailsRecorded)
		}
	}
	j.entries[w.Name] = x
	if x.State != state || x.Failures != failures || x.DeadlineMs != deadlineMS {
		in.c.fail("J2: shard %d: {%v} got {%v} at %d, after {%v}", in.shard, w, x, in.stampMS, was)
	}
}

// finished checks J2 for the sleeps and waits that one write has finished: they have ended, and are in the order of their events.
func (in *entry) finished(w *storagev1.JournalWrite) {
	j := in.journal(w.ExecutionId)
	j.lease.HasJournal = true
	var lastMS int64
	for _, x := range query.ReadAwaitedEntries(in.rows, j.lease, w.Finish, in.stampMS).Finished {
		if x.ChildJobId != "" || !isPending(j.entries[x.Name]) {
			continue
		}
		j.entries[x.Name] = x
		in.checkWait(j, x, false)
		atMS := x.DeadlineMs
		if x.ReceivedSignal != "" {
			atMS = j.signals[x.Name]
		}
		if atMS < lastMS {
			in.c.fail("J2: shard %d: {%v} of %s ended at %d, but follows one that ended at %d", in.shard, x, j.lease.JobId, atMS, lastMS)
		}
		if lastMS != 0 {
			in.c.count(waitsFinishedTogether)
		}
		lastMS = atMS
	}
}

// isSameEntry reports whether an entry is unchanged, except that it may have finished.
func isSameEntry(was, now *storagev1.JournalEntry) bool {
	if isPending(was) && was.Kind != storagev1.JournalKind_JOURNAL_KIND_RUN { // only a write changes a function's entry
		return was.Position == now.Position && was.DeadlineMs == now.DeadlineMs && was.ChildJobId == now.ChildJobId &&
			was.RecordsFailures == now.RecordsFailures
	}
	return proto.Equal(was, now)
}

// checkWait checks J2 for the outcome of a sleep, or of a wait for the signal with its name.
func (in *entry) checkWait(j *journalModel, x *storagev1.JournalEntry, isNew bool) {
	want, value := storagev1.JournalState_JOURNAL_STATE_DONE, ""
	switch sentMS := j.signals[x.Name]; {
	case sentMS != 0 && (isNew || x.DeadlineMs == 0 || sentMS < x.DeadlineMs):
		value = x.Name
	case x.DeadlineMs == 0 || in.stampMS < x.DeadlineMs:
		want = storagev1.JournalState_JOURNAL_STATE_PENDING
	case len(x.Signals) > 0:
		want = storagev1.JournalState_JOURNAL_STATE_TIMED_OUT
		in.c.count(waitTimedOut)
	}
	if x.State != want || string(x.Value) != value {
		in.c.fail("J2: shard %d: %s has {%v} at %d, after the signals %v", in.shard, j.lease.JobId, x, in.stampMS, j.signals)
	}
}

// checkJournal checks J1 for the journal that the worker of the latest lease would load.
func (in *entry) checkJournal(j *journalModel) {
	stored, missing := query.ReadJournal(in.rows, j.lease), len(j.entries)+len(j.signals)
	for _, x := range stored {
		isSignal, was := x.Kind == storagev1.JournalKind_JOURNAL_KIND_SIGNAL, j.entries[x.Name]
		if isSignal && x.CreatedMs == j.signals[x.Name] && string(x.Value) == x.Name || !isSignal && was != nil && isSameEntry(was, x) {
			missing--
		}
	}
	if missing > 0 {
		in.c.fail("J1: shard %d: %s has the journal %v, but %v and %v were committed", in.shard, j.lease.JobId, stored, j.entries, j.signals)
	}
}

// journalEvent follows the suspensions of durable jobs.
func (in *entry) journalEvent(ev *storagev1.Event) {
	in.childEvent(ev)
	if !strings.HasPrefix(ev.JobId, durablePrefix) {
		return
	}
	j := in.c.model.journalOf(identityOf(ev))
	in.cleanupEvent(j, ev)
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_REQUEUED:
		in.requeued(j)
	case storagev1.EventType_EVENT_TYPE_SNOOZED:
		if ev.Reason == "suspended" {
			j.suspendedBy = in
		}
	case storagev1.EventType_EVENT_TYPE_READY, storagev1.EventType_EVENT_TYPE_HELD, storagev1.EventType_EVENT_TYPE_LEASED:
		if j.suspendedBy != nil {
			in.resumed(j)
		}
	case storagev1.EventType_EVENT_TYPE_DEAD:
		j.suspendedBy = nil
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED:
		if j.lease != nil {
			j.lease.HasJournal = true
			in.checkJournal(j)
			in.c.count(durableJobSucceeded)
		}
	default:
	}
}

// resumed checks J2: a suspension ends only by a signal, a deadline, the end of all its children, or an operator's retry.
func (in *entry) resumed(j *journalModel) {
	isOver := func(name string) bool {
		deadline := j.entries[name].DeadlineMs
		return j.signals[name] != 0 || deadline != 0 && in.stampMS >= deadline
	}
	lacksOutcome := func(name string) bool {
		child := in.s.jobs[j.entries[name].ChildJobId]
		return child == nil || child.run == nil || child.run.endedIn == 0
	}
	if !slices.ContainsFunc(j.awaits, lacksOutcome) {
		in.c.count(childrenGathered)
	} else if j.retriedIn != in.number && !slices.ContainsFunc(j.awaits, isOver) {
		in.c.fail("J2: shard %d: %s continues at %d, but waits for %v of %v", in.shard, j.lease.JobId, in.stampMS, j.awaits, j.entries)
	}
	if j.suspendedBy.shard != in.shard {
		in.c.count(suspensionCrossedSplit)
	} else if j.suspendedBy.term != in.term {
		in.c.count(suspensionCrossedElection)
	}
	j.suspendedBy = nil
}
