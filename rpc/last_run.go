package rpc

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/schedule"
)

// describeLastRun converts the result of fsm.LastRun to its API form. It returns nil if the job has never run.
func describeLastRun(cal *schedule.Calendar, view *fsm.JobView, last *storagev1.Execution, removed bool) *carillonv1.LastRun {
	switch {
	case removed:
		return &carillonv1.LastRun{Removed: true}
	case last == nil:
		return nil
	}
	e := executionOf(last, fsm.ExecutionID(last), false)
	return &carillonv1.LastRun{
		Time: e.NominalTime, Local: localOf(zoneOf(cal, view.Job.Schedule), last.NominalMs), State: e.State, Verdict: verdictOfExecution(last),
		ExecutionId: e.Id, StartTime: e.StartTime, FinishTime: e.FinishTime, Error: strings.Clone(e.Error),
	}
}

// listedJob is a job on a page of a list.
type listedJob struct {
	job *carillonv1.Job
	// lastRunQueue is the queue of the job's last run, which decides whether the caller may see that run.
	lastRunQueue string
}

// addLastRuns adds the last run to each job of a page. If that takes too many reads, it ends the page early. It copies the
// strings that it keeps, because they share memory with whole rows.
func addLastRuns(cal *schedule.Calendar, r fsm.Reader, views []fsm.JobView, page *shardPage[listedJob]) {
	n := fsm.LastRuns(r, views, maxRowsPerPage, func(i int, last *storagev1.Execution, removed bool) {
		page.items[i].job.LastRun = describeLastRun(cal, &views[i], last, removed)
		page.items[i].lastRunQueue = strings.Clone(last.GetTemplate().GetQueue())
	})
	if n < len(views) {
		page.items, page.next = page.items[:n], fsm.JobKey(views[n].Tenant, views[n].JobID)
	}
}
