package console

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// lateSchedule is how long after its time, and after any jitter, a scheduled run may start.
	lateSchedule = time.Minute
	// lateStartShown is how long a run that did start, although late, stays on the overview.
	lateStartShown = day
	// schedulesPerCall is the page size of the check, and maxSkipLookups limits the timelines that it reads.
	schedulesPerCall = 500
	maxSkipLookups   = 20
)

// checkSchedules finds the current tenant's recurring jobs whose latest time was missed, is late or ended in a failure.
func checkSchedules(r *request) checkResult {
	var result checkResult
	jobs, isComplete, err := activeSchedules(r)
	lookups := 0
	for _, job := range jobs {
		found, isFound := judgeSchedule(job, r.now)
		if !isFound && hasPassedTimes(job) {
			lookups++
			if lookups <= maxSkipLookups && err == nil {
				found, isFound, err = findMissedTime(r, job)
			}
		}
		if isFound {
			found.Name = new(newJobName("attention-"+job.Id, job.Id, job.Summary))
			found.Address = r.link("job", "id", job.Id)
			result.Findings = append(result.Findings, found)
		}
	}
	slices.SortStableFunc(result.Findings, func(a, b finding) int { return compareTimes(b.Time, a.Time) })
	result.Gap = missingNotice("The check of schedules", err)
	if err == nil && (!isComplete || lookups > maxSkipLookups) {
		result.Gap = "The tenant has too many jobs to check every schedule here."
	}
	return result
}

// activeSchedules lists recurring jobs for as long as quickSearch allows.
func activeSchedules(r *request) (jobs []*v1.Job, isComplete bool, err error) {
	req := &v1.ListJobsRequest{
		Tenant: r.tenant, State: v1.JobState_JOB_STATE_ACTIVE, Recurring: true, WithLastRun: true, WithSummary: true, PageSize: schedulesPerCall,
	}
	for calls, start := 1, time.Now(); ; calls++ {
		res, err := callForNames(r, r.api.Jobs.ListJobs, req)
		if err != nil {
			return jobs, false, err
		}
		jobs = append(jobs, slices.DeleteFunc(res.Jobs, func(job *v1.Job) bool { return len(job.StoppedBy) > 0 })...)
		req.PageToken = res.NextPageToken
		if req.PageToken == "" || quickSearch.isSpent(calls, start) {
			return jobs, req.PageToken == "", nil
		}
	}
}

// judgeSchedule reports what is wrong with the next time or the last run of an active job.
func judgeSchedule(job *v1.Job, now time.Time) (found finding, isFound bool) {
	last := job.LastRun
	allowed := lateSchedule + job.Schedule.GetSpread().AsDuration()
	isOverdue := func(t *timestamppb.Timestamp) bool { return t != nil && now.Sub(t.AsTime()) > allowed }
	late := badge{Label: "Late", Tone: "warn"}
	state, at := cmp.Or(last.GetState(), last.GetRemovedState()), cmp.Or(last.GetTime(), last.GetRemovedTime())
	switch {
	case state == v1.ExecutionState_EXECUTION_STATE_DEAD:
		return finding{Badge: badge{Label: "Run failed", Tone: "bad"}, Detail: "Its latest run failed. It was due", Time: at}, true
	case state == v1.ExecutionState_EXECUTION_STATE_EXPIRED:
		return finding{Badge: missedBadge, Detail: "No worker started its latest run before the deadline. It was due", Time: at}, true
	case state == v1.ExecutionState_EXECUTION_STATE_READY && last.GetStartTime() == nil && isOverdue(at):
		return finding{Badge: late, Detail: "Its latest run has not started. It was due", Time: at}, true
	case isOverdue(job.NextTime):
		return finding{Badge: late, Detail: "Its next run was due", Time: job.NextTime}, true
	case last.GetStartTime() != nil && now.Sub(last.StartTime.AsTime()) <= lateStartShown:
		delay := last.StartTime.AsTime().Sub(at.AsTime())
		detail := "Its latest run started " + formatRoughDuration(delay) + " late. It was due"
		return finding{Badge: late, Detail: detail, Time: at}, delay > allowed
	}
	return finding{}, false
}

var missedBadge = badge{Label: "Missed", Tone: "bad"}

// settledUntil returns the time up to which a job's last run, or else its creation, accounts for its schedule.
func settledUntil(job *v1.Job) time.Time {
	return cmp.Or(job.LastRun.GetTime(), job.LastRun.GetRemovedTime(), job.CreateTime).AsTime()
}

// hasPassedTimes reports whether the schedule may have a time between the job's last run and its next one. Only such a job can have
// missed a time since it last ran, so the timelines of the others need not be read.
func hasPassedTimes(job *v1.Job) bool {
	if job.NextTime == nil {
		return false
	}
	from, next := settledUntil(job), job.NextTime.AsTime()
	if every := job.Schedule.GetEvery(); every != nil {
		return next.Sub(from) > every.Interval.AsDuration()
	}
	spec := job.Schedule.GetCron()
	compiled, err := cron.Compile(cron.Spec{Lines: spec.GetLines(), Zone: cmp.Or(spec.GetZone(), "UTC")})
	if err != nil {
		return true // the server may know a newer time zone
	}
	first, exists := compiled.Next(from)
	return exists && first.At.Before(next)
}

// findMissedTime reads the job's timeline since its last run, for a time that was skipped because it was missed.
func findMissedTime(r *request, job *v1.Job) (found finding, isFound bool, err error) {
	res, err := callRedacted(r, r.api.Jobs.ListOccurrences, &v1.ListOccurrencesRequest{
		Tenant: r.tenant, Id: job.Id, From: timestamppb.New(settledUntil(job)), To: timestamppb.New(r.now),
	})
	for _, o := range slices.Backward(res.GetOccurrences()) {
		if o.Verdict == v1.Verdict_VERDICT_SKIPPED && (o.Why == "missed" || o.Why == "window") {
			detail := "It missed " + plural(max(o.Count, 1), "run") + ", which its catch-up policy skipped. The latest was due"
			return finding{Badge: missedBadge, Detail: detail, Time: cmp.Or(o.Until, o.Time)}, true, nil
		}
	}
	return finding{}, false, err
}
