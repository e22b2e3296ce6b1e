package reads

import (
	"cmp"
	"context"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// No row is keyed by the time at which an execution finished or a job was created, and an index would cost every job another write.
// The event logs have that order already, so these lists read them backward, as ListFailures does.

// maxNewestPage limits a page, because its rows are in memory together with their results.
const maxNewestPage = 100

const deadEvents = 1<<storagev1.EventType_EVENT_TYPE_DEAD | 1<<storagev1.EventType_EVENT_TYPE_POISONED | 1<<storagev1.EventType_EVENT_TYPE_STEP_FAILED

// endingEvents are the events with which an execution reaches each final state.
var endingEvents = map[storagev1.ExecutionState]query.EventTypes{
	storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED: 1 << storagev1.EventType_EVENT_TYPE_SUCCEEDED,
	storagev1.ExecutionState_EXECUTION_STATE_DEAD:      deadEvents,
	storagev1.ExecutionState_EXECUTION_STATE_CANCELLED: 1 << storagev1.EventType_EVENT_TYPE_CANCELLED,
	storagev1.ExecutionState_EXECUTION_STATE_EXPIRED:   1 << storagev1.EventType_EVENT_TYPE_EXPIRED,
	storagev1.ExecutionState_EXECUTION_STATE_SKIPPED:   1 << storagev1.EventType_EVENT_TYPE_SKIPPED,
}

// ListFinishedExecutions is ListExecutions for finished executions, the most recently finished first.
func ListFinishedExecutions(
	ctx context.Context, s shard.Source, list shard.List, f *storagev1.Selection, withPayloads bool, p Paging,
) (page Recent[Execution], next string, err error) {
	q := query.FailureQuery{Tenant: f.Tenant, JobID: f.JobId, SinceMS: f.SinceMs, Steps: f.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP}
	for state, types := range endingEvents {
		if filters.MayHaveState(f, state) {
			q.Types |= types
		}
	}
	if q.Types == 0 {
		return page, "", nil
	}
	p.Limit = min(p.Limit, maxNewestPage)
	return listRecent(ctx, s, list, q, f.BeforeMs, p, func(r rows.Reader, events []*query.FailureEvent, found []*Execution) {
		query.FindFinished(r, events, func(i int, e *storagev1.Execution) {
			// A dead letter that was requeued has a newer ending.
			isCurrent := e.FinishedMs == events[i].Position.AtMS && lastFencing(e) == events[i].Fencing
			if isCurrent && isVisible(ctx, e.Template.GetQueue()) && filters.Selects(r, f, e) {
				found[i] = new(listedExecution(r, e, withPayloads, p))
			}
		})
	})
}

// lastFencing returns the fencing number that the events of an execution carry.
func lastFencing(e *storagev1.Execution) uint64 {
	if n := len(e.Attempts); e.Fencing == 0 && n > 0 {
		return e.Attempts[n-1].Fencing
	}
	return e.Fencing
}

// ListNewestJobs is ListJobs with the most recently created job first.
func ListNewestJobs(
	ctx context.Context, s shard.Source, f query.JobQuery, search Search, withLastRun bool, p Paging,
) (page Recent[Job], next string, err error) {
	q := query.FailureQuery{Tenant: f.Where.Tenant, Types: 1 << storagev1.EventType_EVENT_TYPE_JOB_CREATED}
	p.Limit = min(p.Limit, maxNewestPage)
	return listRecent(ctx, s, jobList("newest jobs"+ifSet("search", search.Text), f), q, 0, p, func(r rows.Reader, events []*query.FailureEvent, found []*Job) {
		stops := query.NewStops(r, q.Tenant)
		var views []query.JobView
		var jobs []*Job
		for i, event := range events {
			if !strings.HasPrefix(event.ID.JobID, f.Where.IdPrefix) {
				continue
			}
			v, _ := query.ListJobs(r, f.WithIDPrefix(event.ID.JobID), nil, 1, 1) // the job itself is the first row with that prefix
			if len(v) == 0 || !isVisible(ctx, cmp.Or(v[0].Job.Template.GetQueue(), v[0].Job.Queue)) {
				continue
			}
			v = search.keep(r, v)
			// An undeleted job has a second event, after its creation.
			if len(v) > 0 && v[0].JobID == event.ID.JobID && v[0].Job.Incarnation == event.ID.Incarnation && v[0].Job.CreatedMs >= event.Position.AtMS {
				found[i] = &Job{View: &v[0], StoppedBy: stoppedBy(stops, &v[0])}
				views, jobs = append(views, v[0]), append(jobs, found[i])
			}
		}
		for i, summary := range summarizeJobs(r, views, p) {
			jobs[i].Summary = summary
		}
		for withLastRun && len(views) > 0 {
			n := query.LastRuns(r, views, maxRowsPerPage, func(i int, last *storagev1.Execution, removed bool) {
				jobs[i].LastRun, jobs[i].LastRunRemoved = last, removed
			})
			views, jobs = views[n:], jobs[n:]
		}
	})
}
