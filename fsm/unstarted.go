package fsm

import (
	"bytes"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// From JobFeaturesLevel on, an update also changes executions that are due but have
// never started. A one-shot job's execution takes every changed setting. The executions
// of a recurring job follow it to a new queue and keep their other settings.

// MaxMovedExecutions is how many executions follow a recurring job to its new queue.
const MaxMovedExecutions = 200

// isUnstarted reports whether e is ready or held and has never been leased.
func isUnstarted(e *storagev1.Execution) bool {
	return e.GetState() == storagev1.ExecutionState_EXECUTION_STATE_READY && e.FirstStartedMs == 0
}

// unstarted returns the row of a one-shot job's execution if that is due but has never
// started. Below JobFeaturesLevel it returns nil.
func (a *apply) unstarted(tenant, jobID string, j *storagev1.Job) (key []byte, e *storagev1.Execution) {
	if !a.hasJobFeatures() || !isOneShot(j) || j.Template != nil {
		return nil, nil
	}
	f, id := newFinder(a.s, 0), oneShotIdentity(tenant, jobID, j)
	if e, key = f.inStream(&id, j.Queue, j.Priority, j.FairnessKey); e == nil {
		e, key = f.held(&id)
	}
	if !isUnstarted(e) {
		return nil, nil
	}
	return key, e
}

func dueRefusal() *Refusal {
	return &Refusal{
		Code: FailedPrecondition, Field: "schedule",
		Message: "the one-shot job is already due and cannot be rescheduled; its other fields can be changed until it starts",
	}
}

// dueJobForResponse is jobForResponse for a one-shot job that has fired. With a template,
// only the state shows that it has.
func dueJobForResponse(j *storagev1.Job, t *storagev1.Template) *storagev1.Job {
	response := jobForResponse(j, t)
	if response.State == storagev1.JobState_JOB_STATE_ACTIVE {
		response.State = storagev1.JobState_JOB_STATE_EXHAUSTED
	}
	return response
}

// replaceTemplate gives the unstarted execution at key a new template. It stays ready or
// held, so no event is recorded for it. Its scheduled time decides its position in a new
// stream.
func (a *apply) replaceTemplate(key []byte, e *storagev1.Execution, t *storagev1.Template) {
	if at, ok := startDeadline(e); ok {
		id := IdentityOf(e)
		a.dropTimer(timerIdentKey(at, TimerStartDeadline, &id))
	}
	if t.Queue != e.Template.GetQueue() {
		// Time spent in another queue must not make this one shed load.
		e.ReadyMs = a.meta.ClockMs
	}
	e.Template = t
	a.armStartDeadline(e)
	if key[0] == KindHeld {
		a.s.Set(key, encodeNamed(e))
		return
	}
	a.moveReady(key, e)
}

// moveOldExecutions moves a recurring job's unstarted executions from its old queue to
// its current one. Executions in other queues stay, because the caller may have no
// access to those.
func (u *update) moveOldExecutions(oldQueue string) {
	if !u.hasJobFeatures() || isOneShot(u.j) || u.j.Template.GetQueue() == oldQueue {
		return
	}
	moved := 0
	for _, key := range u.keysInQueue(oldQueue) {
		e := readHint(u.s, key)
		if !isUnstarted(e) || e.Incarnation != u.j.Incarnation || e.Template.GetQueue() != oldQueue {
			continue
		}
		t := e.Template.CloneVT()
		t.Queue = u.j.Template.Queue
		u.replaceTemplate(key, e, t)
		if moved++; moved == MaxMovedExecutions {
			return
		}
	}
}

// keysInQueue returns up to MaxBatch keys at which the job may have a ready or held
// execution of a queue. Keys may repeat. Those of executions that block the next
// occurrence come first, and are found however large the queue's backlog is.
func (u *update) keysInQueue(queue string) (keys [][]byte) {
	tenant, jobID, old := u.c.Tenant, u.c.JobId, u.oldTemplate
	for _, nominal := range u.j.LiveMs {
		e := &storagev1.Execution{
			Tenant: tenant, JobId: jobID, Incarnation: u.j.Incarnation, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
			NominalMs: nominal, Template: old,
		}
		keys = append(keys, ReadyKey(e))
	}
	f := newFinder(u.s, maxFindRows)
	scan := func(prefix []byte, matches func(key []byte) bool) {
		scanUnder(u.s, prefix, func(key, _ []byte) bool {
			if len(keys) >= MaxBatch || !f.spend() {
				return false
			}
			if matches(key) {
				keys = append(keys, bytes.Clone(key))
			}
			return true
		})
	}
	scan(namedKey(KindHeld, tenant, jobID), func([]byte) bool { return true })
	for priority := range uint32(maxPriority + 1) {
		scan(appendName(ReadyPriorityPrefix(queue, priority), tenant), func(key []byte) bool {
			id, _, _, _, _ := parseReadyKey(key)
			return id.JobID == jobID
		})
	}
	return keys
}

// LeftBehind returns pending executions of a recurring job that are not in the job's
// queue. If any blocks the next occurrence, the first does. The search is bounded, so there
// may be more.
func LeftBehind(r Reader, tenant, jobID string) (left []*storagev1.Execution) {
	j := ReadJob(r, tenant, jobID)
	if j == nil || isOneShot(j) || j.Template == nil {
		return nil
	}
	add := func(e *storagev1.Execution) {
		if e != nil && e.Incarnation == j.Incarnation && e.State != storagev1.ExecutionState_EXECUTION_STATE_LEASED &&
			e.Template.GetQueue() != j.Template.Queue &&
			!slices.ContainsFunc(left, func(seen *storagev1.Execution) bool { return IdentityOf(seen) == IdentityOf(e) }) {
			left = append(left, e)
		}
	}
	keys, complete := LiveExecutionKeys(r, tenant, jobID, MaxBatch)
	for _, key := range keys {
		e := readHint(r, key)
		add(e)
	}
	if i := slices.IndexFunc(j.LiveMs, func(ms int64) bool { return ms > 0 }); !complete && i >= 0 {
		id := scheduledIdentity(tenant, jobID, j, j.LiveMs[i])
		e, _ := newFinder(r, 0).find(&id)
		add(e)
	}
	if i := slices.IndexFunc(left, (*storagev1.Execution).GetBlocks); i > 0 {
		left[0], left[i] = left[i], left[0]
	}
	return left
}
