package fsm

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// definitionsOf returns the jobs that a command creates or puts.
func definitionsOf(cmd *storagev1.Command) []*storagev1.CreateJob {
	if cmd.PutJob != nil {
		return []*storagev1.CreateJob{cmd.PutJob.Job}
	}
	return cmd.GetCreateJobs().GetItems()
}

// addOptions sets the fields of level 1 that most commands leave out.
func (r *recorder) addOptions(cmd *storagev1.Command) {
	overQuota, version := pick(r, "", "", "", "", "too many pending jobs"), r.rng.Uint64N(3)
	for _, c := range definitionsOf(cmd) {
		c.OverQuota = overQuota
		r.addJobOptions(c)
	}
	for _, c := range cmd.GetCompletions().GetItems() {
		if c.Outcome == storagev1.Outcome_OUTCOME_FAILED || c.Outcome == storagev1.Outcome_OUTCOME_SNOOZED {
			c.UntilMs, c.RetryAfterMs, c.HasRetryAfter = 0, r.rng.Int64N(3)*bound.MinuteMS, true
		}
		if r.m.Meta().Level >= bound.UpgradeWaitLevel {
			c.WaitForUpgradeMs = int64(c.Fencing%2) * bound.MinuteMS
		}
	}
	for _, h := range cmd.GetHeartbeats().GetItems() {
		h.ExtendMs = bound.MinuteMS
	}
	for _, d := range cmd.GetAdvance().GetDemand() {
		d.LeaseMs = 2 * bound.MinuteMS
	}
	switch {
	case cmd.CreateJobs != nil:
		cmd.CreateJobs.Items[0].KeyHash = version
		if c := cmd.CreateJobs.Items[0]; r.m.Meta().Level >= bound.ExactKeyLimitsLevel && version != 0 && !spec.IsKeyed(c) {
			c.AutoTag, c.TagGeneration = true, 2*(version-1)
		}
	case cmd.PutJob != nil:
		cmd.PutJob.ExpectedVersion = version
	case cmd.UpdateJob != nil:
		cmd.UpdateJob.ExpectedVersion = version
	case cmd.DeleteJob != nil:
		cmd.DeleteJob.ExpectedVersion, cmd.DeleteJob.Hash = version, []byte{1}
		if r.m.Meta().Level >= bound.SafeDefaultsLevel && version != 0 { // the job's own incarnation, or the next
			job, _ := query.FindOneShot(r.s, cmd.DeleteJob.Tenant, cmd.DeleteJob.JobId)
			cmd.DeleteJob.Incarnation = job.ID.Incarnation + version - 1
		}
	case cmd.TriggerJob != nil:
		cmd.TriggerJob.OverQuota = overQuota
	case cmd.StartBackfill != nil:
		cmd.StartBackfill.OverQuota = overQuota
	case cmd.CancelExecution != nil:
		cmd.CancelExecution.Reason = "not needed"
	case cmd.PurgeDead != nil:
		cmd.PurgeDead.Order = &storagev1.DeadLetterOrder{By: "somebody"}
	case cmd.Housekeep != nil:
		cmd.Housekeep.TrimEventsBelow = r.m.Meta().EventOffset / 2
	case cmd.StartTask != nil && !filters.IsFilterTask(cmd.StartTask.Kind):
		f := cmd.StartTask.Filter
		f.JobId, f.BeforeMs, f.ErrorContains, f.Reason = pick(r, "", r.job()), r.now-10_000, "e", storagev1.DeadReason(r.rng.IntN(3))
	case cmd.PutQueue != nil:
		q := cmd.PutQueue
		q.RetentionMs, q.Draining, q.Deleted = 2*bound.HourMS, r.oneIn(6), r.oneIn(10)
		q.Limits = &storagev1.Limits{Era: q.Version, Concurrency: r.rng.Uint32N(6), Rate: r.rate(), KeyConcurrency: r.rng.Uint32N(3), KeyRate: r.rate()}
		if r.m.Meta().Level >= bound.ExactKeyLimitsLevel {
			q.ExactKeyLimits, q.ExactKeyChanges = q.Version%2 == 1, q.Version
		}
	case cmd.PutTenant != nil:
		t := cmd.PutTenant
		t.RetentionMs, t.Limits = 3*bound.HourMS, &storagev1.Limits{Era: t.Version, Rate: r.rate()}
	}
}

func (r *recorder) rate() *storagev1.Rate {
	return pick(r, nil, &storagev1.Rate{Starts: 40, PerMs: 1000})
}

func (r *recorder) addJobOptions(c *storagev1.CreateJob) {
	t := c.Template
	t.ContentType, t.Headers, t.LeaseMs = "text/plain", []*storagev1.KeyValue{{Key: "h", Value: "v"}}, 45_000
	if t.Retry != nil {
		t.Retry.MaxDelayMs = 2500
	}
	switch s := c.Schedule; {
	case s.Every != nil:
		s.Every.AnchorMs, s.Every.StartMs, s.Every.EndMs = epochMS, r.now+r.rng.Int64N(bound.MinuteMS), r.now+10*bound.MinuteMS
	case s.Cron == nil:
		s.DelayMs, s.AtMs = 0, r.now+r.rng.Int64N(5*bound.MinuteMS)
	case c.Horizon != nil && r.oneIn(3):
		s.Cron.EndMs, c.Horizon.Ended = c.Horizon.ToMs, true
	}
}

// addJobFeatures sets the fields that JobFeaturesLevel added to older commands.
func (r *recorder) addJobFeatures(cmd *storagev1.Command) {
	cmd.Actor = "ann"
	for _, c := range definitionsOf(cmd) {
		if r.oneIn(3) {
			continue
		}
		r.addTimeLimits(c.Template)
		if cmd.CreateJobs != nil && r.m.Meta().Level >= bound.CreateBeforeLevel {
			c.CreateBeforeMs = r.now + int64(r.n%8)*1000
		}
		c.StrictOverlap = series.Recurs(c.Schedule) && r.oneIn(2)
		if len(c.Labels) == 1 && r.oneIn(3) {
			c.Labels = []*storagev1.KeyValue{{Key: rows.MonitorLabel, Value: "1h"}, c.Labels[0]}
		}
	}
	for _, c := range cmd.GetCompletions().GetItems() {
		c.Error = pick(r, c.Error, executions.ErrorTimedOut+": killed", fmt.Sprint("status 503 for order ", r.n))
	}
	switch {
	case cmd.GetUpdateJob().GetTemplate() != nil:
		r.addTimeLimits(cmd.UpdateJob.Template)
	case cmd.PutQueue != nil:
		cmd.PutQueue.AttemptTimeoutMs = r.rng.Int64N(2) * 8000
		if r.m.Meta().Level >= bound.QueueRetryLevel && r.n%2 == 0 {
			cmd.PutQueue.Retry = &storagev1.RetryPolicy{MaxAttempts: 2, FirstDelayMs: 500, FactorThousandths: 1000, MaxDelayMs: 5000, MaxElapsedMs: bound.MinuteMS}
		}
	case cmd.StartTask != nil:
		c := cmd.StartTask
		c.Origin = &storagev1.Origin{RequestId: "start", TraceId: "trace", Actor: "ann"}
		if filters.IsFilterTask(c.Kind) {
			c.Reason = pick(r, "", "bad release")
		} else if dead, _ := query.ListExecutions(r.s, selectState(c.Filter.Tenant, storagev1.ExecutionState_EXECUTION_STATE_DEAD), nil, 1, 1000); len(dead) > 0 && r.oneIn(2) {
			c.Filter.DeadGroup = filters.DeadGroupID(spec.DeadReason(dead[0]), filters.ErrorPattern(dead[0].Error))
			if r.m.Meta().Level >= bound.OrderedRequeueLevel {
				c.Filter.SequenceKey = dead[0].Template.GetSequence().GetKey()
			}
		}
	}
}

func (r *recorder) addTimeLimits(t *storagev1.Template) {
	t.AttemptTimeoutMs = pick[int64](r, 0, 5000, 15_000, 40_000)
	if t.Retry != nil {
		t.Retry.MaxElapsedMs = pick[int64](r, 0, 20_000, 2*bound.MinuteMS)
		t.Retry.StrictMaxElapsed = r.m.Meta().Level >= bound.StrictElapsedLevel && r.n%2 == 0
		if r.m.Meta().Level >= bound.QueueRetryLevel && r.n%3 == 0 {
			t.Retry.MaxAttempts, t.Retry.Pinned = 5, uint32(r.n%2)
		}
	}
	if r.oneIn(5) {
		t.RetentionMs = 2 * bound.MinuteMS
	}
}
