package jobs

import (
	"strings"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// describeLastRun converts the result of query.LastRun to its API form. It returns nil if the job has never run.
func describeLastRun(cal *schedule.Calendar, view *query.JobView, last *storagev1.Execution, removed bool) *carillonv1.LastRun {
	switch {
	case removed:
		runs := view.Job.RemovedRuns
		return &carillonv1.LastRun{
			Removed: true, RemovedTime: convert.OptionalTime(runs.GetLastMs()), RemovedState: carillonv1.ExecutionState(runs.GetLastState()),
		}
	case last == nil:
		return nil
	}
	e := convert.Execution(last, keys.ExecutionID(last), false)
	return &carillonv1.LastRun{
		Time: e.NominalTime, Local: timetable.LocalOf(timetable.ZoneOf(cal, view.Job.Schedule), last.NominalMs), State: e.State, Verdict: verdictOfExecution(last),
		ExecutionId: e.Id, StartTime: e.StartTime, FinishTime: e.FinishTime, Error: strings.Clone(e.Error),
	}
}

// shownJob is a job in its API form.
type shownJob struct {
	job *carillonv1.Job
	// lastRunQueue is the queue of the job's last run, which decides whether the caller may see that run.
	lastRunQueue string
}

// showJob converts a job. It copies the strings of the last run, because they share memory with its whole row.
func (s *Service) showJob(found reads.Job) shownJob {
	job := jobOf(found.View)
	job.Summary = found.Summary
	job.StoppedBy, job.LastRun = found.StoppedBy, describeLastRun(s.Eval.Calendar, found.View, found.LastRun, found.LastRunRemoved)
	job.LastSuccessTime, job.LastFailureTime = convert.OptionalTime(found.LastSuccessMS), convert.OptionalTime(found.LastFailureMS)
	return shownJob{job, strings.Clone(found.LastRun.GetTemplate().GetQueue())}
}

// sendTo returns the job for the response of c, whose filter needs the queue of the last run.
func (j shownJob) sendTo(c *guard.Caller) *carillonv1.Job {
	if id := j.job.LastRun.GetExecutionId(); id != "" {
		c.NoteQueue(id, j.lastRunQueue)
	}
	return j.job
}
