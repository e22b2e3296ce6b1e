package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/admin"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Meta returns the shard's meta row. The caller must not modify it, and the next Apply
// changes it in place.
func (m *Machine) Meta() *storagev1.Meta { return m.tx.Meta }

// Apply applies a committed entry to s and returns one result per command. Invalid
// commands get refusals. Apply panics, which stops the node, with [keys.CorruptRow] if a
// row cannot be decoded and with [rows.UnsupportedLevel] if the log needs a newer binary. e
// must not be modified while the results are in use.
func (m *Machine) Apply(s rows.State, index uint64, e *storagev1.Entry) ([]result.Result, result.Effects) {
	if m.tx.Meta.Seal != nil {
		return m.applySealed(s, e)
	}
	moves := m.tasks.NewMoveLog(s, e)
	if moves != nil {
		s = moves
	}
	m.tx.Begin(s, e)
	m.meter.Watch()
	results := make([]result.Result, len(e.Commands))
	first := m.leaderStart(e, results)
	if e.Term != m.tx.Meta.LeaderTerm || e.Term == 0 {
		for i := first; i < len(results); i++ {
			results[i].Refusal = result.Refuse(result.StaleTerm, "proposed in term %d; the shard's is %d", e.Term, m.tx.Meta.LeaderTerm)
		}
		return results, m.tx.End()
	}
	m.tx.CountDowntime()
	m.tx.AdvanceClock()
	m.events.BeginEntry()
	work := 0
	for i := first; i < len(results); i++ {
		c := e.Commands[i]
		m.tx.Work = 0
		m.events.Attribute(c.RequestId, c.TraceId, c.Actor)
		results[i] = m.run(c, index, len(results) == 1)
		m.followMoves(moves)
		results[i].Leases = m.starter.TakeLeases()
		work += m.tx.Work
	}
	m.events.Attribute("", "", "")
	m.waker.RunPending(max(work, m.events.Len())) // completions count no work, but each has an event
	m.followMoves(moves)
	for m.relatives.RunPending() {
		m.followMoves(moves)
	}
	m.finish(index)
	return results, m.tx.End()
}

// followMoves shows the latest changes to the tasks that cancel executions. moves is nil if there are none.
func (m *Machine) followMoves(moves *tasks.MoveLog) {
	if moves != nil {
		m.tasks.FollowMoves(moves, m.executions.CancelIfMatched)
	}
}

// applySealed refuses the commands of a shard that has been split. It accepts only a new leader,
// which lagging replicas may need in order to reach the seal.
func (m *Machine) applySealed(s rows.State, e *storagev1.Entry) ([]result.Result, result.Effects) {
	m.tx.Begin(s, e)
	results := make([]result.Result, len(e.Commands))
	first := m.leaderStart(e, results)
	if first > 0 && results[0].Refusal == nil {
		m.tx.Put(keys.Meta(), m.tx.Meta)
	}
	for i := first; i < len(results); i++ {
		results[i].Refusal = admin.RefuseSealed(m.tx.Meta.Split, e.Commands[i])
	}
	return results, m.tx.End()
}

// leaderStart applies the entry's LeaderStart command, if it has one, and returns the
// number of results it filled in.
func (m *Machine) leaderStart(e *storagev1.Entry, results []result.Result) int {
	if len(e.Commands) == 0 || e.Commands[0].LeaderStart == nil {
		return 0
	}
	start := e.Commands[0].LeaderStart
	if start.Term != e.Term || start.Term <= m.tx.Meta.LeaderTerm {
		results[0].Refusal = result.Refuse(result.StaleTerm, "leadership of term %d; the shard's is %d", start.Term, m.tx.Meta.LeaderTerm)
		return 1
	}
	m.tx.Meta.LeaderTerm = start.Term
	m.tx.Meta.LeaderStore = start.Store
	m.tx.Meta.LeaderSinceMs = m.tx.Stamp
	return 1
}

// run passes a command to the part that applies it. index is that of its entry.
func (m *Machine) run(c *storagev1.Command, index uint64, isAlone bool) result.Result {
	if m.tx.Meta.Quarantine != nil {
		if res, refused := quarantine.Refuse(m.tx, m.tx.Meta, c); refused {
			return res
		}
	}
	switch {
	case c.CreateJobs != nil:
		return m.creator.Create(c.CreateJobs)
	case c.Advance != nil:
		return m.advance(c.Advance)
	case c.Claim != nil:
		return m.starter.Claim(c.Claim, m.fire)
	case c.Completions != nil:
		m.tx.ExpectEndedAttempts(len(c.Completions.Items))
		return result.EachItem(c.Completions.Items, m.attempts.Complete)
	case c.Heartbeats != nil:
		return result.EachItem(c.Heartbeats.Items, m.attempts.Heartbeat)
	case c.JournalWrites != nil && m.tx.Meta.Level >= bound.JournalLevel:
		return result.EachItem(c.JournalWrites.Items, m.recorder.Record)
	case c.Signal != nil && m.tx.Meta.Level >= bound.JournalLevel:
		return m.signals.Send(c.Signal, c.Actor)
	case c.UpdateJob != nil:
		return m.updater.Update(c.UpdateJob)
	case c.PutJob != nil:
		return m.creator.Put(c.PutJob)
	case c.DeleteJob != nil:
		return m.remover.Delete(c.DeleteJob)
	case c.TriggerJob != nil:
		return m.triggers.Trigger(c.TriggerJob)
	case c.CancelExecution != nil:
		return m.executions.CancelExecution(c.CancelExecution)
	case c.RetryExecution != nil && m.tx.HasJobFeatures():
		return m.starter.RetryNow(c.RetryExecution)
	case c.RequeueDead != nil:
		return m.deadLetters.Requeue(c.RequeueDead)
	case c.PurgeDead != nil:
		return m.deadLetters.Purge(c.PurgeDead)
	case c.StartTask != nil:
		return m.bulk.Start(c.StartTask)
	case c.StartBackfill != nil:
		return m.backfills.Start(c.StartBackfill)
	case c.CancelBackfill != nil:
		return m.backfills.Cancel(c.CancelBackfill)
	case c.StepTask != nil:
		return m.bulk.Step(c.StepTask)
	case c.PutQueue != nil:
		return m.settingsWriter.PutQueue(c.PutQueue)
	case c.PutTenant != nil:
		return m.settingsWriter.PutTenant(c.PutTenant)
	case c.PutPauseRule != nil:
		return m.settingsWriter.PutPauseRule(c.PutPauseRule)
	case c.ForgetSettings != nil && m.tx.Meta.Level >= bound.ForgetSettingsLevel:
		return m.settingsWriter.Forget(c.ForgetSettings)
	case c.PutFigures != nil && m.tx.Meta.Level >= bound.FiguresLevel:
		return result.Result{Refusal: admin.PutFigures(m.tx, c.PutFigures)}
	case c.Housekeep != nil:
		return m.sweeper.Sweep(c.Housekeep)
	case c.RaiseLevel != nil:
		return m.raiseLevel(c.RaiseLevel)
	case c.Verify != nil:
		return m.verify(c.Verify)
	case c.Expand != nil:
		return result.EachItem(c.Expand.Items, m.horizons.Expand)
	case c.SetZoneVersion != nil:
		return m.horizons.SetZoneVersion(c.SetZoneVersion)
	case c.SetPermits != nil:
		return result.EachItem(c.SetPermits.Items, m.permits.Take)
	case c.AskPermits != nil:
		return result.EachItem(c.AskPermits.Items, m.grants.Ask)
	case c.CountUsage != nil:
		return result.EachItem(c.CountUsage.Items, m.meter.Count)
	case c.PutAudit != nil:
		return admin.PutAudit(m.tx, m.expiry, c.PutAudit)
	case c.ReleaseQuarantine != nil && m.tx.HasJobFeatures():
		return m.quarantine.Release(c.ReleaseQuarantine)
	case c.Repair != nil && m.tx.HasJobFeatures():
		return m.repairer.Repair(c.Repair)
	case c.UndeleteJobs != nil && m.tx.Meta.Level >= bound.UndeleteLevel:
		return m.restorer.Undelete(c.UndeleteJobs)
	case c.BeginSplit != nil && m.tx.HasSplits():
		return result.Result{Refusal: admin.BeginSplit(m.tx, c.BeginSplit.Split)}
	case c.CancelSplit != nil && m.tx.HasSplits():
		return result.Result{Refusal: admin.CancelSplit(m.tx, c.CancelSplit.Split)}
	case c.SealSplit != nil && m.tx.HasSplits():
		return result.Result{Refusal: admin.SealSplit(m.tx, c.SealSplit.Split, index, isAlone)}
	case c.LeaderStart != nil:
		refusal := result.Refuse(result.InvalidArgument, "the start of a leadership must be the first command of its log entry")
		return result.Result{Refusal: refusal}
	default:
		return result.Result{Refusal: result.Refuse(result.InvalidArgument, "empty command")}
	}
}

// advance fires due timers, and leases what becomes ready to the claims that are waiting.
func (m *Machine) advance(c *storagev1.Advance) result.Result {
	if r := executions.ValidDemand(c.Demand); r != nil {
		return result.Result{Refusal: r}
	}
	d := executions.NewMatcher(c, m.tx.Meta.Level)
	limit, fire := bound.StepLimit(c.Limit), func(t *txn.DueTimer) { m.fire(t, d) }
	if (len(c.Timers) > 0 || c.Defers) && m.tx.Meta.Level >= bound.FireAheadLevel {
		if c.Defers {
			m.tx.BeginDeferral()
		}
		return m.timers.FireAhead(c.Timers, limit, fire)
	}
	return m.timers.Advance(limit, fire)
}

// fire passes a due timer to the part that set it.
func (m *Machine) fire(t *txn.DueTimer, d *executions.Matcher) {
	switch t.Kind {
	case keys.TimerOneShot:
		m.starter.FireOneShot(t, d)
	case keys.TimerRecurring:
		m.scheduler.Fire(t, d)
	case keys.TimerExpand:
		m.scheduler.FireExpand(t)
	case keys.TimerRetry:
		m.starter.FireRetry(t, d)
	case keys.TimerLeaseEnd:
		m.attempts.FireLeaseEnd(t, d)
	case keys.TimerStartDeadline:
		m.executions.FireStartDeadline(t)
	case keys.TimerPauseEnd:
		m.settingsWriter.FirePauseEnd(t)
	case keys.TimerResume:
		m.updater.FireResume(t)
	case keys.TimerWake:
		m.waker.Fire(t)
	}
}

func (m *Machine) raiseLevel(c *storagev1.RaiseLevel) result.Result {
	if c.Level > bound.MaxLevel {
		panic(rows.UnsupportedLevel{Shard: m.tx.Shard, Level: c.Level})
	}
	if !m.tx.HasJobFeatures() && c.Level >= bound.JobFeaturesLevel && m.tx.Meta.DeadTotal > m.tx.Meta.Dead {
		m.tx.Meta.PurgedToMs = m.tx.Meta.ClockMs // level 1 does not record purges in jobs
	}
	rows.RaiseLevel(m.tx.Meta, c.Level)
	m.tx.IndexOlderJobs(0) // the index of a shard without jobs is complete at once
	return result.Result{}
}

// verify changes no rows. It makes every replica check its rows.
func (m *Machine) verify(c *storagev1.Verify) result.Result {
	if c.Id == "" || !bound.IsName(c.Id) {
		return result.Result{Refusal: result.Invalid("id", "malformed")}
	}
	m.tx.Effects.Verifies = append(m.tx.Effects.Verifies, c.Id)
	return result.Result{}
}

// finish writes the rows that are written once per entry. Their order is part of the hash chain.
func (m *Machine) finish(index uint64) {
	m.waker.DeferPending()
	m.runs.Save()
	m.starter.SaveLeaseTimer()
	m.timers.Finish()
	m.permits.Save()
	m.events.Save(index)
	m.meter.Save()
	m.tx.Put(keys.Meta(), m.tx.Meta)
}
