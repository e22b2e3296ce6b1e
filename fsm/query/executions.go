package query

import (
	"bytes"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Find returns the execution with the given id, in any state, and its row's key. It
// serves reads and lets the leader make hints. It scans all leases but only a bounded
// part of the backlog.
func Find(r rows.Reader, executionID string) (e *storagev1.Execution, key []byte, ok bool) {
	id, err := keys.ParseExecutionID(executionID)
	if err != nil {
		return nil, nil, false
	}
	e, key = search.FindRecent(r, &id)
	return withBlocker(r, e), key, e != nil
}

// FindAll is like Find for several executions, but scans the leases at most once. It
// calls fn with the index of each id; e is nil if it was not found.
func FindAll(r rows.Reader, executionIDs []string, fn func(i int, e *storagev1.Execution, key []byte)) {
	f := search.NewFinder(r, 0)
	f.IndexesLeases = true
	for i, s := range executionIDs {
		id, err := keys.ParseExecutionID(s)
		if err != nil {
			fn(i, nil, nil)
			continue
		}
		e, key := f.Find(&id)
		fn(i, withBlocker(r, e), key)
	}
}

// FindFinished calls fn for the executions of events that ended them, with the index of the
// event. It reads only dead letters and history, so it leaves out those that are live again.
func FindFinished(r rows.Reader, events []*FailureEvent, fn func(i int, e *storagev1.Execution)) {
	f := search.NewFinder(r, 0)
	for i, event := range events {
		var e *storagev1.Execution
		if t := event.eventType; t == storagev1.EventType_EVENT_TYPE_DEAD || t == storagev1.EventType_EVENT_TYPE_POISONED {
			e, _ = f.Dead(&event.ID)
		}
		if e == nil {
			e = f.RecentlyEnded(&event.ID)
		}
		if e != nil {
			fn(i, e)
		}
	}
}

// OneShot is what a job's rows say about its only scheduled execution.
type OneShot struct {
	// Recurring means that the job is not a one-shot job. Only Deleted is then valid.
	Recurring bool
	Deleted   bool
	// ID is the execution's identity. It changes when the job is rescheduled.
	ID keys.Identity
	// Execution is nil if it is no longer retained.
	Execution *storagev1.Execution
	// Paused means that the job was paused before it fired. Its execution has no row
	// then, and Execution is the one that resuming the job would store.
	Paused bool
}

// FindOneShot returns the scheduled execution of a job, even a deleted one. ok is false
// if there is neither a job nor a tombstone.
func FindOneShot(r rows.Reader, tenant, jobID string) (found OneShot, ok bool) {
	j := rows.ReadJob(r, tenant, jobID)
	if j == nil {
		return OneShot{}, false
	}
	found = OneShot{Recurring: !series.IsOneShot(j), Deleted: j.State == storagev1.JobState_JOB_STATE_DELETED}
	if found.Recurring {
		return found, true
	}
	found.ID, found.Paused = keys.OneShotIdentity(tenant, jobID, j), j.Template != nil
	if found.Paused {
		found.Execution = search.PausedOneShot(keys.JobRef{Tenant: tenant, JobID: jobID}, j)
		found.Execution.State = storagev1.ExecutionState_EXECUTION_STATE_WAITING
		return found, true
	}
	found.Execution, _ = search.FindRecent(r, &found.ID)
	found.Execution = withBlocker(r, found.Execution)
	return found, true
}

// ReadCancellation marks a pending execution as cancelled if its job has been deleted. A delete may leave such a row for the next
// claim or sweep to remove, but it can never start. It does nothing if e is nil, running or finished.
func ReadCancellation(r rows.Reader, e *storagev1.Execution) {
	if e == nil || e.CancelRequested || e.State == storagev1.ExecutionState_EXECUTION_STATE_LEASED ||
		e.State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING || e.State >= storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		return
	}
	value, marked := r.Get(keys.Stop(e.Tenant, e.JobId))
	if !marked {
		return
	}
	if stop, _ := rows.DecodeStop(value); e.Incarnation <= stop.DeletedTo {
		e.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		j := rows.ReadJob(r, e.Tenant, e.JobId)
		e.FinishedMs = max(j.GetDeletedMs(), j.GetCreatedMs()) // the latter if the id has been reused
	}
}

// ReadNextRetry gives a pending execution the retry policy that its next attempt would have under
// the current settings of its queue. It does nothing if e is nil, running or finished.
func ReadNextRetry(r rows.Reader, e *storagev1.Execution) {
	switch e.GetState() {
	case storagev1.ExecutionState_EXECUTION_STATE_WAITING, storagev1.ExecutionState_EXECUTION_STATE_READY,
		storagev1.ExecutionState_EXECUTION_STATE_RETRYING:
		spec.PrepareRetry(e, settings.ReadRetry(r, e.Template))
	default:
	}
}

// CurrentDefinition returns the template that the dead letter e would adopt from its job, or nil if there is none. outdated lists the
// settings that e lacks until then.
func CurrentDefinition(r rows.Reader, e *storagev1.Execution) (t *storagev1.Template, outdated []string) {
	j := rows.ReadJob(r, e.Tenant, e.JobId)
	if j.GetIncarnation() != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return nil, nil
	}
	t = search.CurrentTemplate(r, e, j)
	return t, spec.OutdatedFields(e, t, j.Version)
}

// LiveExecutionKeys returns the row keys of up to limit held, retrying, ready or
// leased executions of a job, of any incarnation. A one-shot job that has not fired is
// not included. complete reports that there are no more. It can be false even with few
// keys, because the search of the tenant's backlog is bounded.
func LiveExecutionKeys(r rows.Reader, tenant, jobID string, limit int) (keys [][]byte, complete bool) {
	return search.NewFinder(r, bound.MaxHintRows).Live(tenant, jobID, limit)
}

// LeftBehind returns pending executions of a recurring job that are not in the job's
// queue. If any blocks the next occurrence, the first does. The search is bounded, so there
// may be more. A workflow run stands for its steps.
func LeftBehind(r rows.Reader, tenant, jobID string) (left []*storagev1.Execution) {
	j := rows.ReadJob(r, tenant, jobID)
	if j == nil || series.IsOneShot(j) || j.Template == nil {
		return nil
	}
	willMove := pendingMoves(r, tenant, jobID, j)
	add := func(e *storagev1.Execution) {
		if e != nil && e.Incarnation == j.Incarnation && e.Template.GetQueue() != j.Template.Queue && needsItsQueue(r, e) && !willMove(e) &&
			!slices.ContainsFunc(left, func(seen *storagev1.Execution) bool { return keys.IdentityOf(seen) == keys.IdentityOf(e) }) {
			left = append(left, e)
		}
	}
	rowKeys, complete := liveRuns(r, tenant, jobID, bound.MaxBatch, bound.MaxHintRows)
	for _, key := range rowKeys {
		e := rows.ExecutionAt(r, key)
		add(e)
	}
	if i := slices.IndexFunc(j.LiveMs, func(ms int64) bool { return ms > 0 }); !complete && i >= 0 {
		id := keys.ScheduledIdentity(tenant, jobID, j, j.LiveMs[i])
		e, _ := search.NewFinder(r, 0).Find(&id)
		add(e)
	}
	if i := slices.IndexFunc(left, (*storagev1.Execution).GetBlocks); i > 0 {
		left[0], left[i] = left[i], left[0]
	}
	return left
}

// needsItsQueue reports whether an unfinished execution, or one of its steps, depends on the workers of its queue.
func needsItsQueue(r rows.Reader, e *storagev1.Execution) bool {
	if e.State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING {
		return slices.Contains(queuesAhead(r, keys.IdentityOf(e)), e.Template.GetQueue())
	}
	return e.State != storagev1.ExecutionState_EXECUTION_STATE_LEASED
}

// RetryResult returns the execution as the RetryExecution with this idempotency key
// left it, or nil if the key has not been used for that execution.
func RetryResult(r rows.Reader, id keys.Identity, idempotencyKey string) *storagev1.Execution {
	e := rows.Get[storagev1.IdempotencyRecord](r, keys.Record(keys.MethodRetryNow, id.Tenant, id.JobID, idempotencyKey)).GetExecution()
	if e == nil || keys.IdentityOf(e) != id {
		return nil
	}
	return e
}

// HasExecutionElsewhere reports whether a job that matches filter has a live execution in a
// queue that isElsewhere selects. That happens when a job is moved after an execution has
// started, a dead letter is requeued to another queue, or a workflow has a step there.
// isElsewhere must be false for filter.Queue, the queue of the jobs.
//
// If one of the jobs may have moved, the search reads the leases and then the tenant's
// backlog in the selected queues. It gives up, and returns false, after 100,000 rows.
func HasExecutionElsewhere(r rows.Reader, filter *storagev1.Selection, isElsewhere func(queue string) bool) bool {
	if !mayHaveSteps(r, filter) && !anyMayHaveMoved(r, filter) {
		return false
	}
	s := &elsewhereSearch{Finder: search.NewFinder(r, bound.MaxHintRows), filter: filter, isElsewhere: isElsewhere}
	s.scan([]byte{keys.KindLeased})
	s.scan(filterPrefix(keys.KindHeld, filter))
	s.scan(filterPrefix(keys.KindRetrying, filter))
	s.Streams(filter.Tenant, func(queue, _ string, _ uint32, prefix []byte) bool {
		if isElsewhere(queue) {
			s.scan(prefix)
		}
		return !s.found
	})
	return s.found
}

// filterPrefix starts the keys of a kind that can belong to the jobs of a filter.
func filterPrefix(kind byte, filter *storagev1.Selection) []byte {
	if filter.JobId != "" {
		return keys.OfJob(kind, filter.Tenant, filter.JobId)
	}
	return append(keys.TenantPrefix(kind, filter.Tenant), filter.IdPrefix...)
}

// mayHaveSteps is false if no job that matches filter has a workflow run, whose steps can be in any queue.
func mayHaveSteps(r rows.Reader, filter *storagev1.Selection) bool {
	prefix := filterPrefix(keys.KindRun, filter)
	key, _ := rows.First(r, prefix, keys.PrefixEnd(prefix))
	return key != nil
}

// anyMayHaveMoved is false if the rows of the jobs that match filter rule out an execution
// in another queue. It only saves a search, so it reads far fewer rows than one.
func anyMayHaveMoved(r rows.Reader, filter *storagev1.Selection) (moved bool) {
	meta := rows.ReadMeta(r)
	if filter.JobId != "" {
		j := rows.ReadJob(r, filter.Tenant, filter.JobId)
		return j != nil && mayHaveMoved(meta, j)
	}
	f := search.NewFinder(r, bound.MaxHintRows/10)
	rows.ScanPrefix(r, filterPrefix(keys.KindJob, filter), func(key, value []byte) bool {
		job, j := rows.PeekJob(key, value)
		moved = !f.Spend() || selectsLiveJob(filter, job, j) && mayHaveMoved(meta, j)
		return !moved
	})
	return moved
}

// mayHaveMoved is true if j's queue may have changed, or one of its dead letters may have
// been requeued to another queue.
func mayHaveMoved(meta *storagev1.Meta, j *storagev1.Job) bool {
	if j.Triggered || series.IsOneShot(j) {
		return j.Triggered
	}
	// RedefinedMS does not show a change in the millisecond of the job's creation.
	redefined := series.RedefinedMS(j) != j.CreatedMs || j.UpdatedMs == j.CreatedMs
	unrecorded := meta.PurgedToMs >= j.CreatedMs || meta.Level < bound.RecoveryLevel && meta.DeadTotal > meta.Dead
	return redefined || unrecorded || j.PurgedToMs != 0
}

func selectsLiveJob(s *storagev1.Selection, job keys.JobRef, j *storagev1.Job) bool {
	return j.State != storagev1.JobState_JOB_STATE_DELETED && filters.SelectsJob(s, job, rows.JobQueue(j), j.Labels)
}

// elsewhereSearch is one call of HasExecutionElsewhere.
type elsewhereSearch struct {
	*search.Finder
	filter      *storagev1.Selection
	isElsewhere func(queue string) bool
	found       bool
}

// scan searches the leased, retrying, held or ready rows that have a prefix.
func (s *elsewhereSearch) scan(prefix []byte) {
	var candidates [][]byte
	rows.ScanPrefix(s.Rows, prefix, func(key, value []byte) bool {
		if s.mayMatch(rows.PeekLive(key, value)) {
			candidates = append(candidates, bytes.Clone(key))
		}
		return !s.found && s.Spend()
	})
	for _, key := range candidates {
		s.found = s.found || s.matches(key)
	}
}

// mayMatch checks what e itself shows; a retrying row has no template. A one-shot job is
// always in the queue of its scheduled execution.
func (s *elsewhereSearch) mayMatch(e *storagev1.Execution) bool {
	f := s.filter
	return !e.OneShot && e.Tenant == f.Tenant && (f.JobId == "" || e.JobId == f.JobId) && strings.HasPrefix(e.JobId, f.IdPrefix) &&
		(e.Template == nil || s.isElsewhere(e.Template.Queue))
}

func (s *elsewhereSearch) matches(key []byte) bool {
	e, _ := search.ReadLive(s.Rows, key)
	if e == nil || !s.mayMatch(e) {
		return false
	}
	j := rows.ReadJob(s.Rows, e.Tenant, e.JobId)
	return j.GetIncarnation() == e.Incarnation && selectsLiveJob(s.filter, keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}, j)
}
