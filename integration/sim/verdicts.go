package sim

import (
	"bytes"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// series tracks the past and expected occurrences of a recurring job, to check S4: each gets exactly one verdict, in order,
// whatever faults occur. A verdict is the decision to run an occurrence or to skip it.
type series struct {
	incarnation uint64
	schedule    *storagev1.Schedule
	// Every occurrence up to afterMS has a verdict, and runs counts those that became executions.
	afterMS int64
	runs    uint64
	// parked means that the job is stopped by a pause of its queue or tenant, or by a pause rule.
	paused, parked bool
	// waitedAt is the virtual time at which its overdue timer was last seen waiting for a worker.
	waitedAt int64

	// The simulation's only overlap policy is to skip. That queues one occurrence behind a requeued or backfilled execution, without an
	// event, so its verdict can follow those of later ones. mayQueue means that the job has had such an execution, and queuedMS is the
	// occurrence that is known to be queued, or 0. It is not after afterMS, and must get its verdict before the run ends.
	mayQueue bool
	queuedMS int64
	job      keys.JobRef
}

// queueNext takes the next occurrence to be queued, if that is possible by nowMS.
func (s *series) queueNext(c *cluster, nowMS int64) {
	if at, ok := s.next(c); ok && s.mayQueue && s.queuedMS == 0 && at <= nowMS {
		s.queuedMS, s.afterMS = at, at
	}
}

// readQueued is queueNext where the events cannot show whether an occurrence is queued: before a new schedule, and in a backup.
func (s *series) readQueued(c *cluster, r rows.Reader) {
	if !s.mayQueue {
		return
	}
	if at, _ := s.next(c); slices.Contains(rows.ReadJob(r, s.job.Tenant, s.job.JobID).GetQueuedMs(), at) {
		s.queueNext(c, at)
	}
}

// next returns the first occurrence without a verdict; ok is false if there is none or the maximum number of runs is reached.
func (s *series) next(c *cluster) (at int64, ok bool) {
	limit := s.schedule.GetEvery().GetMaxRuns() + s.schedule.GetCron().GetMaxRuns()
	if limit != 0 && (s.runs >= limit || s.runs+1 == limit && s.queuedMS != 0) {
		return 0, false
	}
	return s.after(c, s.afterMS)
}

// after returns the first occurrence after ms.
func (s *series) after(c *cluster, ms int64) (at int64, ok bool) {
	if e := s.schedule.GetEvery(); e != nil {
		past := (ms - e.AnchorMs) % e.IntervalMs
		if past < 0 {
			past += e.IntervalMs
		}
		return ms + e.IntervalMs - past, true
	}
	compiled, err := schedule.Compile(s.schedule.GetCron())
	if err != nil {
		c.fail("compile: %w", err)
		return 0, false
	}
	o, ok := compiled.Next(time.UnixMilli(ms))
	return o.At.UnixMilli(), ok
}

// jobVersion names a version of a job.
type jobVersion struct {
	jobID                string
	incarnation, version uint64
}

// schedules records the schedules that a command assigned to jobs, keyed by the resulting job version.
func (in *entry) schedules(cmd *storagev1.Command, stampMS int64, r result.Result) {
	for k, item := range cmd.GetCreateJobs().GetItems() {
		if got := r.Items[k]; got.Refusal == nil && !got.Duplicate {
			s := item.Schedule.CloneVT()
			if s.Every != nil && s.Every.AnchorMs == 0 {
				s.Every.AnchorMs = stampMS
			}
			in.given[jobVersion{item.JobId, got.Incarnation, 1}] = s
		}
	}
	if u := cmd.UpdateJob; u != nil && r.Refusal == nil {
		in.given[jobVersion{u.JobId, r.Job.Incarnation, r.Job.Version}] = r.Job.Schedule
	}
	if p := cmd.PutJob; p != nil && r.Refusal == nil {
		in.given[jobVersion{p.Job.JobId, r.Job.Incarnation, r.Job.Version}] = r.Job.Schedule
	}
}

// changed updates a job's series for an event that changed the job's state or schedule.
func (in *entry) changed(ev *storagev1.Event) {
	s, given := in.s.series[ev.JobId], in.given[jobVersion{ev.JobId, ev.Incarnation, ev.JobVersion}]
	isExtraRun := ev.Type == storagev1.EventType_EVENT_TYPE_REQUEUED || ev.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL
	if s != nil && isExtraRun && in.level >= bound.SafeDefaultsLevel {
		s.mayQueue, s.job = true, keys.JobRef{Tenant: ev.Tenant, JobID: ev.JobId}
	}
	if s != nil && given != nil {
		s.readQueued(in.c, in.rows)
	}
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_JOB_DELETED:
		if s != nil && s.queuedMS != 0 {
			in.c.fail("S4: shard %d: %s was deleted without a verdict on %d", in.shard, ev.JobId, s.queuedMS)
		}
		delete(in.s.series, ev.JobId)
		return
	case storagev1.EventType_EVENT_TYPE_JOB_EXHAUSTED:
		if s == nil || s.incarnation != ev.Incarnation {
			return
		}
		// An update may exhaust the job under its new schedule. This event then precedes the event for the update.
		s.reschedule(in.c, given, in.stampMS)
		s.queueNext(in.c, in.stampMS)
		if at, ok := s.next(in.c); ok {
			in.c.fail("S4: shard %d: %s is exhausted, and fires at %d", in.shard, ev.JobId, at)
		}
		return
	case storagev1.EventType_EVENT_TYPE_JOB_CREATED:
		s = nil
	case storagev1.EventType_EVENT_TYPE_JOB_PARKED, storagev1.EventType_EVENT_TYPE_JOB_RELEASED:
		if s != nil && s.incarnation == ev.Incarnation {
			s.parked = ev.Type == storagev1.EventType_EVENT_TYPE_JOB_PARKED
		}
		return
	case storagev1.EventType_EVENT_TYPE_JOB_PAUSED:
		if s != nil {
			s.paused = true
		}
	case storagev1.EventType_EVENT_TYPE_JOB_RESUMED:
		if s != nil {
			s.paused = false
		}
	case storagev1.EventType_EVENT_TYPE_JOB_UPDATED:
	default:
		return
	}
	switch {
	case s != nil:
		s.reschedule(in.c, given, in.stampMS)
	case isRecurring(given):
		in.s.series[ev.JobId] = &series{incarnation: ev.Incarnation, schedule: given, afterMS: in.stampMS}
	}
}

func isRecurring(s *storagev1.Schedule) bool { return s.GetEvery() != nil || s.GetCron() != nil }

// reschedule switches to the given schedule if it differs. The new schedule starts at stampMS, unless it inherits the overdue
// occurrences of the old one (see continues).
func (s *series) reschedule(c *cluster, given *storagev1.Schedule, stampMS int64) {
	if !isRecurring(given) || sameSchedule(s.schedule, given) {
		return
	}
	if !s.continues(c, given, stampMS) {
		s.afterMS = max(s.afterMS, stampMS)
	}
	s.schedule = given
}

// continues reports whether there are overdue occurrences without a verdict and the given schedule keeps them: it differs from
// the current one only in its end or maximum runs, and neither has ended.
func (s *series) continues(c *cluster, given *storagev1.Schedule, stampMS int64) bool {
	first, ok := s.next(c)
	covers := func(x *storagev1.Schedule) bool { return x.GetCron().GetEndMs() == 0 || x.Cron.EndMs >= stampMS }
	return ok && first <= stampMS && covers(s.schedule) && covers(given) && sameSchedule(unbounded(s.schedule), unbounded(given))
}

// unbounded returns a copy of s without an end or a maximum number of runs.
func unbounded(s *storagev1.Schedule) *storagev1.Schedule {
	s = s.CloneVT()
	if s.Cron != nil {
		s.Cron.EndMs, s.Cron.MaxRuns = 0, 0
	}
	if s.Every != nil {
		s.Every.MaxRuns = 0
	}
	return s
}

func sameSchedule(a, b *storagev1.Schedule) bool {
	encodedA, errA := a.MarshalVT()
	encodedB, errB := b.MarshalVT()
	return errA == nil && errB == nil && bytes.Equal(encodedA, encodedB)
}

// accepted records the verdict for an occurrence that became an execution.
func (in *entry) accepted(id keys.Identity) {
	if s := in.s.series[id.JobID]; s != nil && s.incarnation == id.Incarnation && id.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
		in.verdict(s, id.JobID, id.NominalMS, id.NominalMS, 1)
		s.runs++
	}
}

// passed records the verdict for a range of occurrences that created no executions.
func (in *entry) passed(ev *storagev1.Event) {
	s := in.s.series[ev.JobId]
	if s == nil || s.incarnation != ev.Incarnation {
		return
	}
	isQueued := ev.NominalMs == s.queuedMS
	if isQueued && in.s.quarantined {
		s.runs++ // a release does not give the run back
	}
	if at, ok := s.after(in.c, ev.NominalMs-1); isQueued || ok && at == ev.NominalMs { // otherwise the schedule excludes the time
		in.verdict(s, ev.JobId, ev.NominalMs, ev.ToMs, ev.Count)
	}
}

// verdict checks that from..to are the next count occurrences without a verdict, and marks them as decided.
func (in *entry) verdict(s *series, jobID string, from, to int64, count uint64) {
	if from == s.queuedMS && count == 1 {
		s.queuedMS = 0
		return
	}
	s.queueNext(in.c, from-1)
	first, ok := s.next(in.c)
	last := first
	for n := uint64(1); ok && n < count; n++ {
		last, ok = s.after(in.c, last)
	}
	if !ok || first != from || last != to {
		in.c.fail("S4: shard %d: a verdict on %d..%d of %s, %d instants; all up to %d have theirs, %d is next",
			in.shard, from, to, jobID, count, s.afterMS, first)
	}
	s.afterMS = max(s.afterMS, to)
}

// overdue checks S4: every occurrence that was due before beforeMS has a verdict, unless its job is paused or waiting for a worker.
func (m *model) overdue(shard uint32, beforeMS int64, waiting map[string]bool) {
	for id, s := range m.shards[shard].series {
		if _, isWaiting := waiting[id]; isWaiting {
			s.waitedAt = m.c.now
		}
		// A cron job that has waited beyond its horizon needs a moment to get the next one.
		hasWaited := m.c.now-s.waitedAt < second
		assumed := *s
		assumed.queueNext(m.c, beforeMS)
		if at, ok := assumed.next(m.c); ok && !s.paused && !s.parked && !hasWaited && at < beforeMS {
			m.c.fail("S4: shard %d: %s has no verdict on %d, which fell due before %d", shard, id, at, beforeMS)
		}
	}
}
