package quarantine

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A release scans one kind of row after another, in steps. Its cursor is in the meta row,
// so any leader can continue it. The shard leaves quarantine in the step that ends the scan.

// MaxReleaseStep is the largest limit of a step of a release. The last job of a step can
// add a verdict for each queued occurrence and skipped range, which still fits in MaxBatch.
const MaxReleaseStep = bound.MaxBatch / 2

// ErrorRestored is the error of an execution that a release has ended. It is stored in rows.
const ErrorRestored = "restored from a backup; it may already have run"

var (
	// endOrder is the order in which a release ends work. Backfills and queued occurrences
	// go first, so that the end of an execution never creates another one.
	endOrder = []byte{keys.KindTask, keys.KindJob, keys.KindTimer, keys.KindLeased, keys.KindRetrying, keys.KindHeld, keys.KindReady}
	// runOrder is enough for a release that runs the work, unless there can be at-most-once jobs.
	runOrder = []byte{keys.KindLeased}
)

// Releaser ends a shard's quarantine.
type Releaser struct {
	Tx         *txn.Tx
	Status     *jobstore.Status
	Events     *events.Log
	Tasks      *tasks.Registry
	Executions *executions.Store
	Attempts   *executions.Tracker
	Verdicts   *recurring.Verdicts
	Scheduler  *recurring.Scheduler
}

// Release begins a release or advances it. Result.More says that it is unfinished.
func (rl *Releaser) Release(c *storagev1.ReleaseQuarantine) result.Result {
	if r := releaseRefusal(rl.Tx.Meta, c); r != nil {
		return result.Result{Refusal: r}
	}
	q := rl.Tx.Meta.Quarantine
	if q == nil {
		return result.Result{}
	}
	r := releaseStep{Releaser: rl, q: q, counts: c.CronCounts}
	if q.Mode == storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED {
		q.Mode, q.UntilMs = c.Mode, c.UntilMs
		q.Cursor = r.order()[:1:1]
		rl.Tx.Effects.ReleaseBegan = true
	}
	r.step(min(int(c.Limit), MaxReleaseStep))
	if len(q.Cursor) > 0 {
		return result.Result{More: true}
	}
	rl.Tx.Meta.Quarantine, rl.Tx.Meta.Released = nil, q
	rl.Tx.Effects.QuarantineEnded = true
	return result.Result{}
}

// Latest returns a shard's quarantine if it is in one, else the one that it left
// last, or nil if it was never restored.
func Latest(meta *storagev1.Meta) *storagev1.Quarantine {
	if q := meta.GetQuarantine(); q != nil {
		return q
	}
	return meta.GetReleased()
}

func releaseRefusal(meta *storagev1.Meta, c *storagev1.ReleaseQuarantine) *result.Refusal {
	isMalformed := func(n *storagev1.CronCount) bool {
		return n.FirstMs > n.LastMs || n.LastMs > c.UntilMs || n.Count == 0 && n.FirstMs == n.LastMs && n.FirstMs != 0
	}
	switch q := Latest(meta); {
	case c.Mode < storagev1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS || c.Mode > storagev1.ReleaseMode_RELEASE_MODE_RUN:
		return result.Invalid("mode", "unknown")
	case !bound.IsInstant(c.UntilMs):
		return result.Invalid("until", "out of range")
	case slices.ContainsFunc(c.CronCounts, isMalformed):
		return result.Invalid("cron_counts", "out of order or range")
	case q == nil:
		return result.Refuse(result.FailedPrecondition, "the cluster was not restored from a backup, so it is not in quarantine")
	case q.Mode != storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED && (q.Mode != c.Mode || q.UntilMs != c.UntilMs):
		return result.Refuse(result.FailedPrecondition, "a release with another mode or time has already begun")
	}
	return nil
}

// releaseStep is one step of a release.
type releaseStep struct {
	*Releaser
	q *storagev1.Quarantine
	// counts are those of the command that have not been used yet.
	counts []*storagev1.CronCount
}

func runsWork(q *storagev1.Quarantine) bool { return q.Mode == storagev1.ReleaseMode_RELEASE_MODE_RUN }

func (r *releaseStep) order() []byte {
	if runsWork(r.q) && r.Tx.Meta.Level < joboption.AtMostOnce.Level {
		return runOrder
	}
	return endOrder
}

// step changes up to limit rows, and passes over up to bound.MaxFindRows others.
func (r *releaseStep) step(limit int) {
	for skips := bound.MaxFindRows; len(r.q.Cursor) > 0 && r.Tx.Work < limit && skips > 0; {
		kind := r.q.Cursor[0]
		keys, next := nextToRelease(r.Tx, r.q, r.Tx.Meta.Level, limit-r.Tx.Work, &skips)
		for _, key := range keys {
			if r.Tx.Work >= limit || !r.visit(key) {
				r.q.Cursor = key
				return
			}
			r.Tx.Work++
			r.releaseParents()
		}
		if r.q.Cursor = next; next == nil {
			r.q.Cursor = r.kindAfter(kind)
		}
	}
}

// kindAfter returns the first key of the kind that is scanned after kind, or nil.
func (r *releaseStep) kindAfter(kind byte) []byte {
	order := r.order()
	switch rest := order[bytes.IndexByte(order, kind)+1:]; {
	case len(rest) == 0:
		return nil
	case rest[0] == keys.KindTimer:
		return keys.TimerStart(r.Tx.Meta.LowWaterMs)
	default:
		return []byte{rest[0]}
	}
}

// nextToRelease returns the keys of up to limit rows from q's cursor on that the release has
// to change, and the key to continue at, which is nil at the end of the cursor's kind. Each
// other row that it reads uses up one of skips.
func nextToRelease(r rows.Reader, q *storagev1.Quarantine, level uint32, limit int, skips *int) (rowKeys [][]byte, next []byte) {
	end := []byte{q.Cursor[0] + 1}
	if q.Cursor[0] == keys.KindTimer {
		end = keys.TimerStart(q.UntilMs + 1)
	}
	if bytes.Compare(q.Cursor, end) >= 0 {
		return nil, nil
	}
	r.Scan(q.Cursor, end, func(key, value []byte) bool {
		switch {
		case len(rowKeys) == limit || *skips == 0:
			next = bytes.Clone(key)
		case !mayHaveRun(r, key, value, q.UntilMs, level):
			*skips = max(0, *skips-skipCost(key, value))
		case runsWork(q) && key[0] != keys.KindLeased && !isAtMostOnce(r, key, value):
			*skips = max(0, *skips-skipCost(key, value)-checkCost(key))
		default:
			rowKeys = append(rowKeys, bytes.Clone(key))
		}
		return next == nil
	})
	return rowKeys, next
}

// skipCost returns what reading past a row counts as. A head also takes a lookup, and an entry
// makes at most bound.MaxBatch of those.
func skipCost(key, value []byte) int {
	if phase, _ := rows.FieldVarint(value, rows.JobPhase); key[0] == keys.KindJob && phase != 0 {
		return bound.MaxFindRows / bound.MaxBatch
	}
	return 1
}

// mayHaveRun reports whether a row holds work that the old cluster may have done by UntilMS.
// A timer must be due by then.
func mayHaveRun(r rows.Reader, key, value []byte, untilMS int64, level uint32) bool {
	switch key[0] {
	case keys.KindTask:
		t := &storagev1.Task{}
		rows.MustDecode(key, value, t.UnmarshalVT)
		return !t.Finished && (t.Kind == storagev1.TaskKind_TASK_KIND_BACKFILL || t.Kind == storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD)
	case keys.KindJob:
		_, j := rows.PeekJob(key, value)
		return isDueBy(rows.WholeJob(r, key, j), untilMS)
	case keys.KindTimer:
		t, _ := keys.ParseTimer(key)
		return t.Kind == keys.TimerOneShot
	case keys.KindRetrying:
		return level < bound.RecoveryLevel || rows.RetryTime(key, value) <= untilMS
	default:
		return true
	}
}

// visit releases the work in a row. It returns false if that has to wait for the next step.
func (r *releaseStep) visit(key []byte) bool {
	switch key[0] {
	case keys.KindTask:
		r.stopTask(key)
	case keys.KindJob:
		return r.releaseJob(key)
	default:
		if e, at := search.ReadLive(r.Tx, key); e != nil {
			r.releaseExecution(at, e)
		}
	}
	return true
}

// releaseParents ends the executions that the end of a child would resume, because the old cluster may have continued them too.
func (r *releaseStep) releaseParents() {
	if runsWork(r.q) {
		return
	}
	for _, id := range r.Executions.Journals.TakeResumes() {
		if e, key := search.NewFinder(r.Tx, 0).Retrying(&id); e.GetSuspension().GetChildren() > 0 {
			r.releaseExecution(key, e)
			r.Tx.Work++
			r.releaseParents()
		}
	}
}

// stopTask stops a backfill or a requeue, whose remaining executions may already have run.
func (r *releaseStep) stopTask(key []byte) {
	t := rows.ReadTask(r.Tx, string(key[1:len(key)-1]))
	t.Finished, t.Cursor, t.UpdatedMs = true, nil, r.Tx.Meta.ClockMs
	if t.Backfill != nil {
		t.Backfill.Cancelled = true
		recurring.EndBackfill(t)
	}
	filters.DropOrderPayload(t.Order)
	r.Tasks.Put(t)
	r.q.StoppedTasks++
}

// releaseExecution releases the unfinished execution e, whose row is at key.
func (r *releaseStep) releaseExecution(key []byte, e *storagev1.Execution) {
	switch {
	case key[0] == keys.KindLeased:
		r.releaseLease(e)
		return
	case key[0] == keys.KindReady:
		r.Executions.DropReady(key, false)
	case e.CancelRequested: // a workflow run
		r.Executions.Runs.NoteFailedCleanup(e)
		r.Executions.DropHeld(key, e)
		r.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
		return
	case key[0] == keys.KindHeld:
		r.Executions.DropHeld(key, e)
	case e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING:
		r.Executions.DropWaiting(key)
		r.Tx.Meta.FiredTotal++
	default:
		r.Executions.DropRetrying(key, e)
	}
	r.end(e)
}

// releaseLease ends a lease of the old cluster, whose worker cannot report here.
func (r *releaseStep) releaseLease(e *storagev1.Execution) {
	outcome, event := storagev1.Outcome_OUTCOME_LOST, storagev1.EventType_EVENT_TYPE_LOST
	runsAgain := runsWork(r.q) && !e.Template.GetAtMostOnce()
	if runsAgain {
		outcome, event = storagev1.Outcome_OUTCOME_RELEASED, storagev1.EventType_EVENT_TYPE_RELEASED
	}
	r.Events.Emit(event, e)
	at, cancelled := r.Attempts.Record(e, outcome, ErrorRestored, 0), e.CancelRequested
	r.Executions.DropLease(e)
	switch {
	case cancelled:
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		r.Executions.PutEnded(e, at.State)
	case runsAgain:
		r.q.Executions++
		e.Attempt--
		if e.Attempt == e.BudgetBase {
			e.BudgetStartedMs = 0
		}
		r.Attempts.Readmit(e, at, nil)
	default:
		at.State = r.endState(e)
		r.end(e)
	}
}

// endState returns the state in which e ends, unless a task cancels it.
func (r *releaseStep) endState(e *storagev1.Execution) storagev1.ExecutionState {
	switch {
	case r.Status.StopOf(e) == storagev1.JobState_JOB_STATE_DELETED, r.Executions.Journals.IsOrphan(e), e.Cleanup != nil:
		return storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
	case r.q.Mode == storagev1.ReleaseMode_RELEASE_MODE_SKIP:
		return storagev1.ExecutionState_EXECUTION_STATE_SKIPPED
	default:
		return storagev1.ExecutionState_EXECUTION_STATE_DEAD
	}
}

// end makes e a dead letter or skips it. One that was going to be cancelled is cancelled. The
// caller has dropped e's old row.
func (r *releaseStep) end(e *storagev1.Execution) {
	if r.Executions.CancelByTask(e) {
		return
	}
	state := r.endState(e)
	if state == storagev1.ExecutionState_EXECUTION_STATE_CANCELLED {
		e.Error = cmp.Or(r.Executions.Journals.OrphanReason(e), e.Error)
		r.Executions.PutEnded(e, state)
		return
	}
	if !rows.IsStep(e) { // its run is counted
		r.q.Executions++
	}
	if state == storagev1.ExecutionState_EXECUTION_STATE_SKIPPED {
		markRestored(e)
		r.skip(e)
		return
	}
	Hold(r.Executions, e)
}

func markRestored(e *storagev1.Execution) {
	e.Restored, e.Error, e.BudgetStartedMs = true, ErrorRestored, 0
}

// Hold makes e, which has no row and may already have run, a dead letter for an operator to review.
func Hold(s *executions.Store, e *storagev1.Execution) {
	markRestored(e)
	if at, ok := rows.StartDeadline(e); ok {
		id := keys.IdentityOf(e)
		s.Timers.Drop(keys.ExecutionTimer(at, keys.TimerStartDeadline, &id))
		if s.Tx.Meta.Level < bound.KeptStartDeadlineLevel {
			e.Template.StartDeadlineMs = 0 // otherwise a requeue would expire it
		}
	}
	if !rows.IsStep(e) {
		s.Tx.Meta.RestoredDeadTotal++
	}
	s.PutDead(e)
}

// skip records e as skipped. As in skipMissed, that exhausts an active one-shot job.
func (r *releaseStep) skip(e *storagev1.Execution) {
	if e.OneShot {
		if j := r.Status.JobOf(e); j.GetState() == storagev1.JobState_JOB_STATE_ACTIVE {
			j.State = storagev1.JobState_JOB_STATE_EXHAUSTED
			r.Tx.PutJob(keys.Job(e.Tenant, e.JobId), j)
		}
	}
	series.CountSkipped(r.Tx.Meta, series.WhySkippedRestored, 1)
	r.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_SKIPPED)
}
