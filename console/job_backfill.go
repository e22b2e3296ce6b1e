package console

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxBackfillRuns limits a backfill from the console, which counts the runs first. maxSequentialBackfillRuns is the API's limit.
	maxBackfillRuns           = 10_000
	maxSequentialBackfillRuns = 1000
	// backfillPreviewPage is the most times that PreviewSchedule returns.
	backfillPreviewPage = 1000
)

// backfillView is the data of the backfill page.
type backfillView struct {
	Job              *v1.Job
	InWords, JobZone string
	CanWrite         bool
	Problem          *problem
	// Active has the ids of the backfills that were found to have unfinished executions.
	Active []string
}

// backfillPlan is a backfill that has been counted.
type backfillPlan struct {
	Count       int
	First, Last string
	from, to    time.Time
}

func backfillPage(r *request) error {
	job, err := r.requestedJob()
	if err != nil {
		return err
	}
	return renderBackfill(r, job, nil)
}

func renderBackfill(r *request, job *v1.Job, p *problem) error {
	if !isRecurring(job) {
		return badInput("only a recurring job can be backfilled; use Run now to run this job again")
	}
	active := map[string]bool{}
	states := []v1.ExecutionState{
		v1.ExecutionState_EXECUTION_STATE_LEASED, v1.ExecutionState_EXECUTION_STATE_READY, v1.ExecutionState_EXECUTION_STATE_RETRYING,
	}
	if len(job.Steps) > 0 {
		states = append(states, v1.ExecutionState_EXECUTION_STATE_RUNNING)
	}
	if job.Overlap > v1.Overlap_OVERLAP_ALLOW {
		states = append(states, stateBlocked)
	}
	for _, state := range states {
		res, err := callRedacted(r, r.api.Executions.ListExecutions, &v1.ListExecutionsRequest{
			Tenant: r.tenant, JobId: job.Id, Kind: v1.ExecutionKind_EXECUTION_KIND_BACKFILL, State: state,
		})
		if err != nil {
			return err
		}
		for _, e := range res.Executions {
			active[e.Discriminator] = true
		}
	}
	status := http.StatusOK
	if p != nil {
		status = p.Status
	}
	return r.renderStatus(status, "job-backfill", "Backfill "+job.Id, backfillView{
		Job: job, InWords: describeSchedule(job.Schedule), JobZone: r.zoneOfJob(job).Name(), Problem: p,
		CanWrite: r.can(access.Write, r.tenant, job.Queue), Active: slices.Sorted(maps.Keys(active)),
	})
}

func isSequentialBackfill(r *request) bool { return r.value("order") != "parallel" }

// planBackfill counts the runs in the range of the submitted form.
func planBackfill(r *request, job *v1.Job) (backfillPlan, error) {
	zone := r.zoneOfJob(job)
	from, err := parseWallTime("the start", r.value("from"), zone)
	if err != nil {
		return backfillPlan{}, err
	}
	to, err := parseWallTime("the end", r.value("to"), zone)
	if err != nil {
		return backfillPlan{}, err
	}
	plan := backfillPlan{from: from.first, to: to.last}
	switch {
	case plan.to.Before(plan.from):
		return plan, badInput("the end is before the start")
	case plan.to.After(r.now):
		return plan, badInput("the end is in the future; it is now %s in %s", inZone(r.now, zone).Format(timeLayout), zone.Name())
	}
	schedule := proto.CloneOf(job.Schedule) // a backfill does not count towards the maximum number of runs
	if every := schedule.GetEvery(); every != nil {
		every.MaxRuns = 0
	} else if c := schedule.GetCron(); c != nil {
		c.MaxRuns = 0
	}
	for after := plan.from.Add(-time.Millisecond); after.Before(plan.to) && plan.Count <= maxBackfillRuns; {
		res, err := call(r, r.api.Schedules.PreviewSchedule, &v1.PreviewScheduleRequest{
			Schedule: schedule, After: timestamppb.New(after), Count: backfillPreviewPage,
		})
		if err != nil {
			return plan, err
		}
		for _, t := range res.Times {
			if after = t.Time.AsTime(); t.Verdict == v1.PreviewVerdict_PREVIEW_VERDICT_FIRES && !after.After(plan.to) {
				plan.Count, plan.Last = plan.Count+1, formatWithOffset(t.Time, zone)
				plan.First = cmp.Or(plan.First, plan.Last)
			}
		}
		if res.Ended || len(res.Times) == 0 {
			break
		}
	}
	switch {
	case plan.Count == 0:
		return plan, badInput("the schedule has no runs in this range")
	case plan.Count > maxBackfillRuns:
		return plan, badInput("the range has more than %s; choose a shorter one, or use `carillon jobs backfill`", plural(maxBackfillRuns, "run"))
	case plan.Count > maxSequentialBackfillRuns && isSequentialBackfill(r):
		return plan, badInput("the range has %s, and at most %s can run one at a time; choose a shorter range, or run them in parallel",
			plural(plan.Count, "run"), formatCount(maxSequentialBackfillRuns))
	}
	return plan, nil
}

// startBackfill counts the runs, asks for confirmation and starts the backfill. The confirmed count is the most that it may create.
func startBackfill(r *request) error {
	job, err := r.requestedJob()
	if err != nil {
		return err
	}
	plan, err := planBackfill(r, job)
	if err != nil {
		return renderBackfill(r, job, problemOf(err))
	}
	order, overlap := "In parallel", v1.Overlap_OVERLAP_ALLOW
	if isSequentialBackfill(r) {
		order, overlap = "One at a time, oldest first", v1.Overlap_OVERLAP_QUEUE_ALL
	} else if job.Overlap > v1.Overlap_OVERLAP_ALLOW {
		order = "In parallel, unless the job's overlap policy prevents that"
	}
	if !r.isConfirmed() {
		text := []string{"Every scheduled time in the range runs with the job's current settings, even if it has run before."}
		if job.State == v1.JobState_JOB_STATE_PAUSED || len(job.StoppedBy) > 0 {
			text = append(text, "The job is paused, so the runs wait until it is resumed.")
		}
		r.form.Set(backField, r.link(r.name, "id", job.Id, "from", r.value("from"), "to", r.value("to"), "order", r.value("order")))
		return r.confirm(confirmation{
			Title: "Backfill " + plural(plan.Count, "run") + " of " + job.Id + "?", Text: text, Button: "Start the backfill",
			Facts:  []fact{{"First run", plan.First}, {"Last run", plan.Last}, {"Order", order}, {"Queue", job.Queue}},
			Fields: pairs("count", strconv.Itoa(plan.Count)),
		})
	}
	if r.value("count") != strconv.Itoa(plan.Count) {
		changed := badInput("the schedule was changed after the preview, and the range now has %s", plural(plan.Count, "run"))
		return renderBackfill(r, job, problemOf(changed))
	}
	res, err := call(r, r.api.Jobs.BackfillJob, &v1.BackfillJobRequest{
		Tenant: r.tenant, Id: job.Id, From: timestamppb.New(plan.from), To: timestamppb.New(plan.to), Overlap: overlap,
		MaxOccurrences: uint32(plan.Count), BackfillId: r.requestID(),
	})
	if err != nil {
		return err
	}
	timeline := jobTimeline{r: r, job: job}.link("before", plan.to)
	return r.done(timeline, "Backfill %s of %s has started.", res.Task.Id, plural(plan.Count, "run"))
}

func cancelBackfill(r *request) error {
	req := &v1.CancelBackfillRequest{Tenant: r.tenant, Id: r.value("id"), BackfillId: r.value("backfill")}
	if !r.isConfirmed() {
		return r.confirm(confirmation{
			Title: "Cancel this backfill?", Button: "Cancel the backfill", IsDestructive: true,
			Text:  []string{"It creates no more executions. Those that it has already created still run, unless you cancel them too."},
			Facts: []fact{{"Job", req.Id}, {"Backfill", req.BackfillId}},
		})
	}
	res, err := call(r, r.api.Jobs.CancelBackfill, req)
	if err != nil {
		return err
	}
	if !res.Task.Cancelled {
		return r.done(r.jobAddress(), "There was nothing to cancel: the backfill had already created its %s.", plural(res.Task.DoneCount, "execution"))
	}
	return r.done(r.jobAddress(), "The backfill was cancelled after it had created %s.", plural(res.Task.DoneCount, "execution"))
}
