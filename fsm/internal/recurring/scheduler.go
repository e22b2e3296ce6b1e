// Package recurring decides the occurrences of recurring jobs under their catch-up and overlap
// policies, and runs backfills. Its parts belong to one fsm.Machine and are not safe for concurrent
// use.
package recurring

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// expandRetryMS is when a job that is waiting for its horizon first repeats the
// request. The original request is made immediately.
const expandRetryMS = 1000

// expandAgainMS is the interval of later repetitions. It is long because many jobs
// wait at once after an outage, and their timers would delay due work.
const expandAgainMS = 10_000

// Scheduler turns the occurrences of recurring jobs into executions, and keeps each job's timer.
type Scheduler struct {
	Tx         *txn.Tx
	Timers     *txn.Timers
	Settings   *settings.Cache
	Status     *jobstore.Status
	Events     *events.Log
	Executions *executions.Store
	Starter    *executions.Starter
	Backfills  *Backfills
	Verdicts   *Verdicts
}

// Fire decides the due occurrences of a timer's job, and sets its next timer.
func (s *Scheduler) Fire(t *txn.DueTimer, d *executions.Matcher) {
	s.Tx.Work++
	s.Tx.Delete(t.Key)
	key := keys.Job(t.ID.Tenant, t.ID.JobID)
	_, phase := rows.ParseRecurringTimer(t.Value)
	j := rows.JobWithPhase(s.Tx, key, phase)
	if j == nil || j.NextMs == 0 || series.TimerAt(j) != t.AtMS || j.State != storagev1.JobState_JOB_STATE_ACTIVE {
		panic(keys.Corrupt(t.Key))
	}
	if s.Settings.PausedIndirectly(t.ID.Tenant, j) {
		s.park(t.ID.Tenant, t.ID.JobID, j)
		s.Tx.PutProgress(key, j)
		return
	}
	if s.Tx.MissedClockMS()-t.AtMS > bound.MissedAfterMS {
		j.WindowFromMs = 0 // Catching up was interrupted by another outage, so start a new window.
		if s.Tx.Meta.Deferral != nil {
			j.WindowFromMs = series.WindowFrom(j, s.Tx.MissedClockMS())
		}
	}
	s.Status.Open(t.ID.Tenant, t.ID.JobID, j)
	runs := j.Runs
	notBefore := s.DecideDue(t.ID.Tenant, t.ID.JobID, j, d, true)
	if j.Runs > runs && s.Tx.Meta.Level >= bound.PhaseLevel {
		s.Tx.Work-- // The timer and its execution count as one, like those of a one-shot job.
	}
	s.Rearm(t.ID.Tenant, t.ID.JobID, j, notBefore)
	s.Status.Close()
	s.Tx.PutProgress(key, j)
}

// DecideDue decides j's due occurrences. Missed ones follow the catch-up policy. The
// others get an execution, or one range verdict if an earlier execution blocks them.
// It creates at most bound.MaxOccurrences executions and verdicts, and advances the
// watermark accordingly. If paced is true, it starts only one missed occurrence and
// returns when the next may start.
func (s *Scheduler) DecideDue(tenant, jobID string, j *storagev1.Job, d *executions.Matcher, paced bool) (notBefore int64) {
	missedTo, dueTo := series.MissedTo(j, s.Tx.MissedClockMS()), s.Tx.Stamp-series.Offset(j)
	if j.HeldRule != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		dueTo = min(dueTo, missedTo) // The pause's policy ends there; the next firing uses the job's.
	}
	// A claim leases one execution for each pick. The occurrences that were due after all of its picks are not next in line, and are cheaper
	// to pick as the job's timer than as ready rows. That excludes any that could become missed meanwhile. An overlap policy has to see them
	// all, to skip those that overlap.
	if toMS, ok := d.PickedToMS(); ok && !series.Blocks(j) {
		dueTo = min(dueTo, max(missedTo+bound.MissedAfterMS/2, toMS-series.Offset(j)))
	}
	next, ok := series.Next(j, j.WatermarkMs)
	if last, any := series.LastUpTo(j, missedTo); ok && any && next <= last {
		s.Verdicts.skipMissed(tenant, jobID, j, next, last)
	}
	for made := 0; ; made++ {
		next, ok = series.Next(j, j.WatermarkMs)
		if !ok || next > dueTo || j.State != storagev1.JobState_JOB_STATE_ACTIVE || series.Undecided(j, next, missedTo) {
			break
		}
		late, wait := next <= missedTo, int64(0)
		if made == bound.MaxOccurrences || made > 0 && s.Tx.Work >= bound.MaxBatch {
			if late {
				j.WindowFromMs = series.WindowFrom(j, s.Tx.Stamp)
			}
			return 0
		}
		last := next
		if late && paced {
			wait = series.Pace(j, next)
		}
		if wait == 0 {
			last, _ = series.LastUpTo(j, dueTo)
		}
		if to := overlapsTo(j, next, last); to >= next {
			s.Verdicts.skipRange(tenant, jobID, j, next, to, series.WhySkippedOverlap)
		} else {
			s.accept(tenant, jobID, j, next, late, d)
		}
		if wait > 0 {
			j.WindowFromMs = series.WindowFrom(j, s.Tx.Stamp)
			return s.Tx.Stamp + wait
		}
	}
	j.WindowFromMs = 0
	return 0
}

// accept starts an occurrence above the watermark, or queues it behind an earlier one.
func (s *Scheduler) accept(tenant, jobID string, j *storagev1.Job, nominal int64, late bool, d *executions.Matcher) {
	if nominal <= j.WatermarkMs {
		panic(keys.Corrupt(keys.Job(tenant, jobID)))
	}
	j.WatermarkMs = nominal
	if series.Blocks(j) && len(j.LiveMs) > 0 {
		s.wait(tenant, jobID, j, nominal, late)
		return
	}
	s.start(tenant, jobID, j, nominal, late, d)
}

// start creates the single execution of an occurrence.
func (s *Scheduler) start(tenant, jobID string, j *storagev1.Job, nominal int64, late bool, d *executions.Matcher) {
	j.Runs++
	s.Tx.Work++
	s.Tx.Meta.FiredTotal++
	e := &storagev1.Execution{
		Tenant: tenant, JobId: jobID, Incarnation: j.Incarnation, JobVersion: j.Version, OffsetMs: series.Offset(j), Late: late,
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMs: nominal, Template: j.Template,
		Blocks: series.Blocks(j), Tracked: series.Blocks(j) || j.PauseAfterFailures > 0,
	}
	if late {
		s.Tx.Meta.LateTotal++
	}
	if e.Blocks {
		j.LiveMs = append(j.LiveMs, nominal)
	}
	s.Starter.Admit(e, d)
}

// Arm sets the timer for j's next occurrence, at its scheduled time plus jitter but
// not before notBefore.
func (s *Scheduler) Arm(tenant, jobID string, j *storagev1.Job, next, notBefore int64) {
	at := max(next+series.Offset(j), notBefore)
	j.NextMs, j.TimerMs = next, 0
	if at != next {
		j.TimerMs = at
	}
	s.Timers.PutRecurring(at, tenant, jobID, j)
}

// Disarm removes j's timer, of either kind, or its parked row.
func (s *Scheduler) Disarm(tenant, jobID string, j *storagev1.Job) {
	switch {
	case j.Parked:
		s.dropParked(tenant, jobID, j)
	case j.NextMs != 0:
		s.Timers.Drop(keys.JobTimer(series.TimerAt(j), keys.TimerRecurring, tenant, jobID))
	case j.TimerMs != 0:
		s.Timers.Drop(keys.JobTimer(j.TimerMs, keys.TimerExpand, tenant, jobID))
	}
	j.NextMs, j.TimerMs = 0, 0
}

// Rearm sets the timer for j's next occurrence, no earlier than notBefore. If that is
// not known yet, the job waits for its horizon; if there is none, it becomes
// exhausted. The old timer must already be gone.
func (s *Scheduler) Rearm(tenant, jobID string, j *storagev1.Job, notBefore int64) {
	j.NextMs, j.TimerMs = 0, 0
	s.Verdicts.PassHorizon(tenant, jobID, j)
	if j.HeldRule != storagev1.CatchUp_CATCH_UP_UNSPECIFIED && series.HeldRuleEnds(j) {
		j.HeldRule = storagev1.CatchUp_CATCH_UP_UNSPECIFIED
	}
	if j.State == storagev1.JobState_JOB_STATE_PAUSED {
		return
	}
	next, ok := series.Next(j, j.WatermarkMs)
	switch {
	case ok && !series.Undecided(j, next, series.MissedTo(j, s.Tx.MissedClockMS())):
		s.Arm(tenant, jobID, j, next, notBefore)
		if series.ExceedsHorizon(j) && len(j.Horizon.GetNextMs()) <= s.refillThreshold(j) {
			s.requestHorizon(tenant, jobID, j)
		}
	case ok || series.ExceedsHorizon(j):
		s.awaitHorizon(tenant, jobID, j)
	default:
		j.State = storagev1.JobState_JOB_STATE_EXHAUSTED
		if series.RunsLeft(j) > 0 { // Skipped ranges in the future stay in the job's row.
			s.Verdicts.PassSkipped(tenant, jobID, j, s.Tx.Stamp)
		}
		s.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_EXHAUSTED, tenant, jobID, j)
	}
}

// refillThreshold returns the number of remaining occurrences at which j requests more. It
// varies, or jobs that were created together would all be expanded in the same period.
func (s *Scheduler) refillThreshold(j *storagev1.Job) int {
	if s.Tx.Meta.Level < bound.PhaseLevel {
		return series.LowHorizon
	}
	return series.LowHorizon + int((j.Incarnation-1)%(series.EarlyHorizon-series.LowHorizon+1))
}

// requestHorizon asks the leader's expander to extend a job's horizon.
func (s *Scheduler) requestHorizon(tenant, jobID string, j *storagev1.Job) {
	s.Tx.Effects.Expand = append(s.Tx.Effects.Expand, keys.JobRef{Tenant: tenant, JobID: jobID})
	s.Tx.Effects.ExpandPhasesMS = append(s.Tx.Effects.ExpandPhasesMS, s.Tx.PhaseOf(j))
}

// awaitHorizon makes j wait for the leader's expander. It does not fire until then.
func (s *Scheduler) awaitHorizon(tenant, jobID string, j *storagev1.Job) {
	s.Tx.KeepDeferral(j.WatermarkMs)
	s.setExpandTimer(tenant, jobID, j, s.Tx.Stamp+expandRetryMS)
}

func (s *Scheduler) setExpandTimer(tenant, jobID string, j *storagev1.Job, at int64) {
	j.NextMs, j.TimerMs = 0, at
	s.Timers.Put(at, keys.JobTimer(at, keys.TimerExpand, tenant, jobID), []byte{}, keys.TimerExpand, "")
	s.requestHorizon(tenant, jobID, j)
}

// FireExpand repeats the request for a job's horizon.
func (s *Scheduler) FireExpand(t *txn.DueTimer) {
	s.Tx.Work++
	s.Tx.Delete(t.Key)
	key := keys.Job(t.ID.Tenant, t.ID.JobID)
	j := rows.JobAt(s.Tx, key)
	if j == nil || j.NextMs != 0 || j.TimerMs != t.AtMS || j.State != storagev1.JobState_JOB_STATE_ACTIVE {
		panic(keys.Corrupt(t.Key))
	}
	if s.Settings.PausedIndirectly(t.ID.Tenant, j) {
		s.park(t.ID.Tenant, t.ID.JobID, j)
	} else {
		s.setExpandTimer(t.ID.Tenant, t.ID.JobID, j, s.Tx.Stamp+expandAgainMS)
	}
	s.Tx.PutProgress(key, j)
}
