package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// A pause leaves two kinds of rows. An execution that could start is held. A recurring
// job is parked if it falls due, or is resumed, during a pause of its queue, its
// tenant or a rule: a parked row replaces its timer, and none of its occurrences are
// decided. Both are released when nothing stops them any more, by a task when a pause
// ends or by an update of the job.
//
// If several pauses overlap, the one that ends last supplies the catch-up policy. A
// job's own pause ends in the entry that resumes it. For the others, what counts is
// the order in which they ended, not the order of their tasks' steps; see lastRule.

// park parks a recurring job. The caller has removed its timer, if it had one.
func (a *apply) park(tenant, jobID string, j *storagev1.Job) {
	j.Parked, j.NextMs, j.TimerMs, j.WindowFromMs, j.HeldRule = true, 0, 0, 0, storagev1.CatchUp_CATCH_UP_UNSPECIFIED
	a.s.Set(ParkedKey(tenant, jobID), []byte{})
	a.meta.Parked++
	a.emitJob(storagev1.EventType_EVENT_TYPE_JOB_PARKED, tenant, jobID, j)
}

func (a *apply) dropParked(tenant, jobID string, j *storagev1.Job) {
	j.Parked = false
	a.s.Delete(ParkedKey(tenant, jobID))
	a.meta.Parked--
	a.emitJob(storagev1.EventType_EVENT_TYPE_JOB_RELEASED, tenant, jobID, j)
}

// releaseKinds is the order in which a task releases rows. Held executions go first
// because they were accepted earlier.
var releaseKinds = [...]byte{KindHeld, KindParked}

// stepRelease examines up to limit rows and releases those that nothing stops any
// more. A task for one job handles its held executions. A task for one tenant or all
// also handles parked jobs. The cursor is the next row's key, or just the next kind.
func (a *apply) stepRelease(t *storagev1.Task, limit int) {
	if len(t.Cursor) == 0 {
		t.Cursor = releaseKinds[:1]
	}
	for left := limit; left > 0 && !t.Finished; {
		kind := t.Cursor[0]
		prefix := scopePrefix(kind, t.Filter.GetTenant(), t.Filter.GetJobId())
		start := prefix
		if len(t.Cursor) > 1 {
			start = t.Cursor
		}
		rows, next := rowsFrom(a.s, start, PrefixEnd(prefix), left)
		left -= len(rows)
		for _, row := range rows {
			t.SeenCount++
			if kind == KindHeld && a.releaseHeldRow(row) || kind == KindParked && a.releaseParkedRow(row) {
				t.DoneCount++
			}
		}
		switch {
		case next != nil:
			t.Cursor = next
		case kind == KindHeld && t.Filter.GetJobId() == "":
			t.Cursor = releaseKinds[1:]
		default:
			t.Cursor, t.Finished = nil, true
		}
	}
}

// releaseHeldRow releases a held execution unless it must still be held.
func (a *apply) releaseHeldRow(row row) bool {
	id := mustIdent(row.key)
	e := decodeNamed(row.key, row.value, &id)
	if a.mustHold(e) {
		return false
	}
	a.dropHeld(row.key)
	a.admit(e, nil)
	return true
}

// mustHold reports whether an execution that could start has to wait for its job to be resumed, or for a rule to end.
func (a *apply) mustHold(e *storagev1.Execution) bool {
	switch a.m.stopOf(e) {
	case storagev1.JobState_JOB_STATE_DELETED:
		return false
	case storagev1.JobState_JOB_STATE_PAUSED:
		return true
	default:
		return a.ruledExecution(e)
	}
}

// releaseParkedRow releases a parked job unless something still stops it.
func (a *apply) releaseParkedRow(row row) bool {
	tenant, jobID, ok := parseJobKey(row.key, KindParked)
	if !ok {
		panic(corrupt(row.key))
	}
	key := JobKey(tenant, jobID)
	j := getJob(a.s, key)
	if j == nil || !j.Parked {
		panic(corrupt(row.key))
	}
	a.open = openJob{tenant, jobID, j}
	released := a.unpark(tenant, jobID, j, a.m.lastRule(tenant, j))
	a.open = openJob{}
	if released {
		a.s.Set(key, mustEncode(j.MarshalVT()))
	}
	return released
}

// unpark releases a parked job if nothing stops it any more. Missed occurrences follow
// rule, or the job's own policy if that is unspecified.
func (a *apply) unpark(tenant, jobID string, j *storagev1.Job, rule storagev1.CatchUp) bool {
	if !j.Parked || a.m.stopped(tenant, j) {
		return false
	}
	a.dropParked(tenant, jobID, j)
	a.continueJob(tenant, jobID, j, rule)
	return true
}

// continueJob restarts a recurring job after a pause, or parks it if another pause
// still stops it. Every occurrence during the pause counts as missed, however recent,
// and follows rule, or the job's own policy if that is unspecified.
func (a *apply) continueJob(tenant, jobID string, j *storagev1.Job, rule storagev1.CatchUp) {
	if a.m.pausedIndirectly(tenant, j) && !ended(j) {
		a.park(tenant, jobID, j)
		a.startQueued(tenant, jobID, j)
		return
	}
	j.HeldToMs, j.HeldRule = a.stamp-offsetOf(j), rule
	next, ok := nextOf(j, j.WatermarkMs)
	if last, any := lastUpTo(j, j.HeldToMs); ok && any && next <= last {
		a.catchUp(tenant, jobID, j, next, last)
	}
	a.startQueued(tenant, jobID, j)
	a.rearm(tenant, jobID, j, 0)
}

// release releases a job and its held executions if the update moved it out of a
// pause's scope.
func (u *update) release() {
	j := u.j
	u.unpark(u.c.Tenant, u.c.JobId, j, storagev1.CatchUp_CATCH_UP_UNSPECIFIED)
	if u.has("labels") && j.State != storagev1.JobState_JOB_STATE_PAUSED {
		u.task = u.releaseHeld(u.c.Tenant, u.c.JobId, j, inlineResume)
	}
}
