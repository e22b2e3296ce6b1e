package undelete

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Restorer applies UndeleteJobs.
type Restorer struct {
	*Planner
	Status     *jobstore.Status
	Payloads   *jobstore.Payloads
	Executions *executions.Store
	Starter    *executions.Starter
	Attempts   *executions.Tracker
	Verdicts   *recurring.Verdicts
	Scheduler  *recurring.Scheduler
}

// Undelete restores those of the command's jobs that are missing.
func (rs *Restorer) Undelete(c *storagev1.UndeleteJobs) result.Result {
	rs.Executions.Runs.Save() // the planner reads the rows of runs
	return rs.each(c, rs.apply)
}

func (rs *Restorer) apply(p *plan) {
	for _, key := range p.leftovers {
		if e, at := search.ReadLive(rs.Tx, key); e != nil && !e.CancelRequested && rs.Tx.Work < bound.MaxBatch/2 {
			rs.Tx.Work++
			rs.Executions.Cancel(at, e, "")
		}
	}
	if p.report.Outcome != restored {
		return
	}
	s, j := p.saved, p.job
	if s.JournalPage != nil {
		rs.stagePage(s)
		return
	}
	if !p.continues {
		rs.putJob(p)
	}
	if j.Template == nil || j.Triggered || !series.IsOneShot(j) {
		rs.Status.MarkPaused(s.Tenant, s.JobId, j)
	}
	rs.Status.Open(s.Tenant, s.JobId, j)
	rs.putPayloads(p)
	for _, m := range inRestoreOrder(j, p.moves) {
		if m.action > keep {
			rs.putExecution(p, m)
		}
	}
	for _, v := range p.verdicts {
		rs.Tx.Put(p.verdictKey(v), v.Verdict)
	}
	if rs.Status.Close(); !s.More {
		j.Undeletion = nil
	}
	rs.Tx.PutJob(keys.Job(s.Tenant, s.JobId), j)
}

// inRestoreOrder puts the active execution of an exclusive job first, so that no blocked run takes its place.
func inRestoreOrder(j *storagev1.Job, moves []*move) []*move {
	if !series.IsExclusive(j) {
		return moves
	}
	var active, others []*move
	for _, m := range moves {
		if m.action == resume && m.e.Blocks {
			active = append(active, m)
		} else {
			others = append(others, m)
		}
	}
	return append(active, others...)
}

// putJob replaces the tombstone. Its expiry row stays, and does nothing to a job that is not deleted.
func (rs *Restorer) putJob(p *plan) {
	tenant, jobID, j, log := p.saved.Tenant, p.saved.JobId, p.job, rs.Executions.Events
	if !series.IsOneShot(j) && j.State == exhausted {
		j.State = active // until Rearm finds no occurrence
	}
	rs.Status.SetMarker(tenant, jobID, rows.Stop{})
	rs.Tx.Meta.Jobs++
	created := log.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_CREATED, tenant, jobID, j)
	created.NominalMs, created.Reason = series.FirstNominal(j), eventReason
	switch {
	case j.State == paused:
		log.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_PAUSED, tenant, jobID, j)
	case j.State == exhausted:
		log.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_EXHAUSTED, tenant, jobID, j)
	case series.IsOneShot(j) && (p.moves[0].action != resume || p.moves[0].e.State != waiting):
		created.JobState = exhausted // as the API reports a job that has fired
	}
	if until := j.Pause.GetUntilMs(); until != 0 {
		rs.Executions.Timers.Put(until, keys.JobTimer(until, keys.TimerResume, tenant, jobID), []byte{}, keys.TimerResume, "")
	}
	if !series.IsOneShot(j) {
		rs.continueSchedule(p)
	} else if m := p.moves[0]; m.action == resume {
		rs.UniqueKeys.Retake(m.e, j, j.Queue) // the plan has found the key free
	}
	rs.Tx.PutJob(keys.Job(tenant, jobID), j)
	rs.Tx.IndexJob(keys.Job(tenant, jobID), j)
}

// continueSchedule moves a recurring job past every occurrence that it may have accepted. Later ones follow its catch-up policy.
func (rs *Restorer) continueSchedule(p *plan) {
	s, j, toMS := p.saved, p.job, p.decidedToMS
	hasRows := func(prefix []byte) bool {
		key, _ := rows.First(rs.Tx, prefix, keys.PrefixEnd(prefix))
		return key != nil
	}
	if !slices.ContainsFunc(finishedPrefixes(p.finder, s), hasRows) { // otherwise an occurrence could get two outcomes
		rs.Verdicts.CloseUpTo(s.Tenant, s.JobId, s.Job, toMS, series.WhySkippedRestored)
		rs.Verdicts.CloseUnknown(s.Tenant, s.JobId, s.Job, toMS, series.WhySkippedRestored)
		rs.Verdicts.DropQueued(s.Tenant, s.JobId, s.Job, series.WhySkippedRestored)
	}
	j.WatermarkMs, j.PurgedToMs = toMS, max(j.PurgedToMs, toMS) // outcomes up to then may be lost
	if j.Schedule.Cron != nil {
		j.Horizon = series.UsableHorizon(j.Horizon, toMS, toMS)
		series.NoteZone(rs.Tx.Meta, j.Horizon)
	}
	rs.Scheduler.Rearm(s.Tenant, s.JobId, j, 0)
}

// putPayloads stores the missing payloads. All but the job's own are removed when no execution needs them.
func (rs *Restorer) putPayloads(p *plan) {
	s, own, versions := p.saved, p.job.Template, p.blobs
	if series.IsOneShot(p.job) && !p.continues {
		own = rows.JobTemplate(p.moves[0].e)
	}
	rs.Tx.Work += len(p.blobs)
	keyOf := func(version uint64) []byte { return keys.Blob(s.Tenant, s.JobId, s.Job.Incarnation, version) }
	for _, payload := range s.Payloads {
		if key := keyOf(payload.Version); !has(rs.Tx, key) {
			rs.Tx.Set(key, payload.Data)
			versions = append(versions, payload.Version)
		}
	}
	for _, version := range versions {
		if version != own.GetBlobVersion() {
			rs.Payloads.Expire(s.Tenant, keyOf(version), own)
		}
	}
}

func (rs *Restorer) putExecution(p *plan, m *move) {
	e, id, store := m.e, keys.IdentityOf(m.e), rs.Executions
	switch {
	case m.saved.LateFencing != 0:
		rs.Tx.Put(keys.Late(m.saved.Bucket, &id, m.saved.LateFencing), e)
		return
	case m.from == nil:
	case m.from[0] == keys.KindDead:
		store.DropDead(m.from, e)
	default:
		rs.Tx.Delete(m.from)
	}
	if e.State == leased {
		rs.Attempts.Record(e, storagev1.Outcome_OUTCOME_LOST, quarantine.ErrorRestored, 0).State = dead
	}
	clearLease(e)
	rs.putLogs(e, m.saved)
	rs.putJournal(p, e, m.saved, m.action)
	rs.putRun(p, m)
	if m.isOvertaken {
		rs.Tx.Meta.Incarnation++
		e.SequencePosition = rs.Tx.Meta.Incarnation
	}
	switch {
	case m.action == resume:
		rs.resume(p.job, e)
	case m.action == hold:
		e.Blocks, e.Tracked = false, false
		quarantine.Hold(store, e)
	case e.State == dead:
		if stallsSequence(e) {
			store.Sequences.Fail(e)
		}
		if store.WriteDead(e); m.from == nil {
			store.Events.Emit(storagev1.EventType_EVENT_TYPE_DEAD, e).Reason = eventReason
		}
	default:
		store.WriteEnded(e, m.saved.Bucket)
	}
}

// resume makes e pending.
func (rs *Restorer) resume(j *storagev1.Job, e *storagev1.Execution) {
	e.FinishedMs, e.ExpiresMs, e.Restored = 0, 0, false
	e.Tracked = e.Tracked && !series.IsOneShot(j) && e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL // its backfill has ended
	switch {
	case !e.Blocks, !series.IsExclusive(j):
		e.Blocks = e.Blocks && e.Tracked && !e.ExtraRun
	case len(j.LiveMs) > 0: // an extra run of an earlier part may have been admitted, so e has to wait like one
		e.Blocks, e.ExtraRun = false, true
	default:
		e.Tracked, j.ExtraRunIsLive = true, e.ExtraRun
	}
	if e.Blocks {
		j.LiveMs = append(j.LiveMs, e.NominalMs)
	}
	rs.Executions.Sequences.Join(e)
	if e.State == waiting {
		j.HasJournal, j.Parent = e.HasJournal, e.Parent
	}
	switch {
	case e.Suspension != nil:
		rs.Executions.PutRetrying(e, e.ReadyMs, storagev1.EventType_EVENT_TYPE_SNOOZED)
	case e.State == retrying:
		rs.Executions.PutRetrying(e, e.ReadyMs, storagev1.EventType_EVENT_TYPE_RETRYING)
	case e.State != waiting:
		rs.Starter.Admit(e, nil)
	case j.State != paused: // otherwise it has no row
		e.Late = rs.Tx.IsMissedDespiteDeferral(e.NominalMs)
		rs.Executions.PutWaiting(e)
	}
}

// putLogs keeps the logs that the shard has for e from expiring, or else stores the saved ones.
func (rs *Restorer) putLogs(e *storagev1.Execution, saved *storagev1.SavedExecution) {
	if e.ShortLog != nil && e.State != waiting {
		return
	}
	e.ShortLog = nil
	key := keys.LogIndex(new(keys.IdentityOf(e)))
	stored := rows.Get[storagev1.LogIndex](rs.Tx, key)
	index := cmp.Or(stored, saved.LogIndex)
	if e.HasLogs = index != nil && e.State != waiting; !e.HasLogs {
		return
	}
	index.ExpiresMs = 0
	if rs.Tx.Put(key, index); stored == nil {
		for _, page := range saved.LogPages {
			rs.Tx.Put(keys.LogPage(key, page.GetFencing(), page.GetNumber()), cmp.Or(page.GetPage(), &storagev1.LogPage{}))
		}
	}
}

// putRun is putLogs for the progress and the steps of a workflow run. A run that has neither starts again if it is requeued.
func (rs *Restorer) putRun(p *plan, m *move) {
	id := keys.IdentityOf(m.e)
	if !rows.IsRun(m.e) {
		return
	}
	run := rows.ReadRun(rs.Tx, &id)
	if m.from == nil {
		run = m.saved.Run
		for _, step := range m.saved.Steps {
			e := step.Execution
			clearLease(e)
			rs.putLogs(e, step)
			rs.putJournal(p, e, step, copyFinished)
			rs.Tx.Set(keys.OfExecution(keys.KindStep, new(keys.IdentityOf(e))), rows.EncodeNamed(e))
		}
	}
	if run != nil {
		run.Stopped, run.CleaningUp, run.ExpiresMs, run.WakeMs, run.DeadlineMs = true, false, 0, 0, 0
		rs.Tx.Put(keys.Run(keys.RunIdentity(id)), run)
	} else if m.action == hold || m.e.State == dead {
		m.e.FirstStartedMs = 0
	}
}
