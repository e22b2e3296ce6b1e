package fsm

import (
	"bytes"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A release scans one kind of row after another, in steps. Its cursor is in the meta row,
// so any leader can continue it. The shard leaves quarantine in the step that ends the scan.

// MaxReleaseStep is the largest limit of a step of a release. The last job of a step can
// add a verdict for each queued occurrence and skipped range, which still fits in MaxBatch.
const MaxReleaseStep = MaxBatch / 2

// errorRestored is the error of an execution that a release has ended. It is stored in rows.
const errorRestored = "restored from a backup; it may already have run"

var (
	// endOrder is the order in which a release ends work. Backfills and queued occurrences
	// go first, so that the end of an execution never creates another one.
	endOrder = []byte{KindTask, KindJob, KindTimer, KindLeased, KindRetrying, KindHeld, KindReady}
	// runOrder is enough for a release that runs the work.
	runOrder = []byte{KindLeased}
)

// releaseQuarantine begins a release or advances it. Result.More says that it is unfinished.
func (a *apply) releaseQuarantine(c *storagev1.ReleaseQuarantine) Result {
	if r := releaseRefusal(a.meta, c); r != nil {
		return Result{Refusal: r}
	}
	q := a.meta.Quarantine
	if q == nil {
		return Result{}
	}
	r := releaser{apply: a, q: q, counts: c.CronCounts}
	if q.Mode == storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED {
		q.Mode, q.UntilMs = c.Mode, c.UntilMs
		q.Cursor = r.order()[:1:1]
		a.effects.ReleaseBegan = true
	}
	r.step(min(int(c.Limit), MaxReleaseStep))
	if len(q.Cursor) > 0 {
		return Result{More: true}
	}
	a.meta.Quarantine, a.meta.Released = nil, q
	a.effects.QuarantineEnded = true
	return Result{}
}

// LatestQuarantine returns a shard's quarantine if it is in one, else the one that it left
// last, or nil if it was never restored.
func LatestQuarantine(meta *storagev1.Meta) *storagev1.Quarantine {
	if q := meta.GetQuarantine(); q != nil {
		return q
	}
	return meta.GetReleased()
}

func releaseRefusal(meta *storagev1.Meta, c *storagev1.ReleaseQuarantine) *Refusal {
	isMalformed := func(n *storagev1.CronCount) bool {
		return n.FirstMs > n.LastMs || n.LastMs > c.UntilMs || n.Count == 0 && n.FirstMs == n.LastMs && n.FirstMs != 0
	}
	switch q := LatestQuarantine(meta); {
	case c.Mode < storagev1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS || c.Mode > storagev1.ReleaseMode_RELEASE_MODE_RUN:
		return refuseField("mode", "unknown")
	case !isInstant(c.UntilMs):
		return refuseField("until", "out of range")
	case slices.ContainsFunc(c.CronCounts, isMalformed):
		return refuseField("cron_counts", "out of order or range")
	case q == nil:
		return refuse(FailedPrecondition, "the cluster was not restored from a backup, so it is not in quarantine")
	case q.Mode != storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED && (q.Mode != c.Mode || q.UntilMs != c.UntilMs):
		return refuse(FailedPrecondition, "a release with another mode or time has already begun")
	}
	return nil
}

// releaser is one step of a release.
type releaser struct {
	*apply
	q *storagev1.Quarantine
	// counts are those of the command that have not been used yet.
	counts []*storagev1.CronCount
}

func (r *releaser) runsWork() bool { return r.q.Mode == storagev1.ReleaseMode_RELEASE_MODE_RUN }

func (r *releaser) order() []byte {
	if r.runsWork() {
		return runOrder
	}
	return endOrder
}

// step changes up to limit rows, and passes over up to maxFindRows others.
func (r *releaser) step(limit int) {
	for skips := maxFindRows; len(r.q.Cursor) > 0 && r.work < limit && skips > 0; {
		kind := r.q.Cursor[0]
		keys, next := nextToRelease(r.s, r.q, r.meta.Level, limit-r.work, &skips)
		for _, key := range keys {
			if r.work >= limit || !r.visit(key) {
				r.q.Cursor = key
				return
			}
			r.work++
		}
		if r.q.Cursor = next; next == nil {
			r.q.Cursor = r.kindAfter(kind)
		}
	}
}

// kindAfter returns the first key of the kind that is scanned after kind, or nil.
func (r *releaser) kindAfter(kind byte) []byte {
	order := r.order()
	switch rest := order[bytes.IndexByte(order, kind)+1:]; {
	case len(rest) == 0:
		return nil
	case rest[0] == KindTimer:
		return timerStart(r.meta.LowWaterMs)
	default:
		return []byte{rest[0]}
	}
}

// nextToRelease returns the keys of up to limit rows from q's cursor on that the release has
// to change, and the key to continue at, which is nil at the end of the cursor's kind. Each
// other row that it reads uses up one of skips.
func nextToRelease(r Reader, q *storagev1.Quarantine, level uint32, limit int, skips *int) (keys [][]byte, next []byte) {
	end := []byte{q.Cursor[0] + 1}
	if q.Cursor[0] == KindTimer {
		end = timerStart(q.UntilMs + 1)
	}
	if bytes.Compare(q.Cursor, end) >= 0 {
		return nil, nil
	}
	r.Scan(q.Cursor, end, func(key, value []byte) bool {
		switch {
		case len(keys) == limit || *skips == 0:
			next = bytes.Clone(key)
		case mayHaveRun(key, value, q.UntilMs, level):
			keys = append(keys, bytes.Clone(key))
		default:
			*skips--
		}
		return next == nil
	})
	return keys, next
}

// mayHaveRun reports whether a row holds work that the old cluster may have done by untilMS.
// A timer must be due by then.
func mayHaveRun(key, value []byte, untilMS int64, level uint32) bool {
	switch key[0] {
	case KindTask:
		t := &storagev1.Task{}
		mustDecode(key, value, t.UnmarshalVT)
		return !t.Finished && (t.Kind == storagev1.TaskKind_TASK_KIND_BACKFILL || t.Kind == storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD)
	case KindJob:
		_, j := decodeJobRow(key, value)
		return isDueBy(j, untilMS)
	case KindTimer:
		t, _ := parseTimerKey(key)
		return t.kind == TimerOneShot
	case KindRetrying:
		return level < recoveryLevel || retryTime(key, value) <= untilMS
	default:
		return true
	}
}

// visit releases the work in a row. It returns false if that has to wait for the next step.
func (r *releaser) visit(key []byte) bool {
	switch key[0] {
	case KindTask:
		r.stopTask(key)
	case KindJob:
		return r.releaseJob(key)
	default:
		if e, at := readLive(r.s, key); e != nil {
			r.releaseExecution(at, e)
		}
	}
	return true
}

// stopTask stops a backfill or a requeue, whose remaining executions may already have run.
func (r *releaser) stopTask(key []byte) {
	t := ReadTask(r.s, string(key[1:len(key)-1]))
	t.Finished, t.Cursor, t.UpdatedMs = true, nil, r.meta.ClockMs
	if t.Backfill != nil {
		t.Backfill.Cancelled = true
		endBackfill(t)
	}
	if t.Order.GetHasPayload() {
		t.Order.PayloadDigest, t.Order.Payload = changeOf(t.Order).PayloadDigest, nil
	}
	r.putTask(t)
	r.q.StoppedTasks++
}

// releaseExecution releases the unfinished execution e, whose row is at key.
func (r *releaser) releaseExecution(key []byte, e *storagev1.Execution) {
	id := IdentityOf(e)
	switch {
	case key[0] == KindLeased:
		r.releaseLease(e)
		return
	case key[0] == KindReady:
		r.dropReady(key, false)
	case key[0] == KindHeld:
		r.dropHeld(key)
	case e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING:
		r.dropWaiting(key)
		r.meta.FiredTotal++
	default:
		r.dropRetrying(key, &id)
	}
	r.end(e)
}

// releaseLease ends a lease of the old cluster, whose worker cannot report here.
func (r *releaser) releaseLease(e *storagev1.Execution) {
	outcome, event := storagev1.Outcome_OUTCOME_LOST, storagev1.EventType_EVENT_TYPE_LOST
	if r.runsWork() {
		outcome, event = storagev1.Outcome_OUTCOME_RELEASED, storagev1.EventType_EVENT_TYPE_RELEASED
	}
	r.emit(event, e)
	at, cancelled := r.recordAttempt(e, outcome, errorRestored, 0), e.CancelRequested
	r.dropLease(e)
	switch {
	case cancelled:
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		r.putEnded(e, at.State)
	case r.runsWork():
		r.q.Executions++
		e.Attempt--
		if e.Attempt == e.BudgetBase {
			e.BudgetStartedMs = 0
		}
		r.again(e, at, nil)
	default:
		at.State = r.endState(e)
		r.end(e)
	}
}

// endState returns the state in which e ends, unless a task cancels it.
func (r *releaser) endState(e *storagev1.Execution) storagev1.ExecutionState {
	switch {
	case r.m.stopOf(e) == storagev1.JobState_JOB_STATE_DELETED:
		return storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
	case r.q.Mode == storagev1.ReleaseMode_RELEASE_MODE_SKIP:
		return storagev1.ExecutionState_EXECUTION_STATE_SKIPPED
	default:
		return storagev1.ExecutionState_EXECUTION_STATE_DEAD
	}
}

// end makes e a dead letter or skips it. One that was going to be cancelled is cancelled. The
// caller has dropped e's old row.
func (r *releaser) end(e *storagev1.Execution) {
	if r.cancelByTask(e) {
		return
	}
	state := r.endState(e)
	if state == storagev1.ExecutionState_EXECUTION_STATE_CANCELLED {
		r.putEnded(e, state)
		return
	}
	r.q.Executions++
	e.Restored, e.Error, e.BudgetStartedMs = true, errorRestored, 0
	if state == storagev1.ExecutionState_EXECUTION_STATE_SKIPPED {
		r.skip(e)
		return
	}
	// Other dead letters have started, so a start deadline never stops their requeue.
	if at, ok := startDeadline(e); ok {
		id := IdentityOf(e)
		r.dropTimer(timerIdentKey(at, TimerStartDeadline, &id))
		e.Template.StartDeadlineMs = 0
	}
	r.meta.RestoredDeadTotal++
	r.putDead(e)
}

// skip records e as skipped. As in skipMissed, that exhausts an active one-shot job.
func (r *releaser) skip(e *storagev1.Execution) {
	if e.OneShot {
		if j := r.jobOf(e); j.GetState() == storagev1.JobState_JOB_STATE_ACTIVE {
			j.State = storagev1.JobState_JOB_STATE_EXHAUSTED
			r.s.Set(JobKey(e.Tenant, e.JobId), mustEncode(j.MarshalVT()))
		}
	}
	r.countSkipped(whySkippedRestored, 1)
	r.putEnded(e, storagev1.ExecutionState_EXECUTION_STATE_SKIPPED)
}
