package reads

import (
	"context"
	"maps"
	"sync"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Job is a job with the state that other rows hold about it.
type Job struct {
	View *query.JobView
	// Summary is set only on request.
	Summary *carillonv1.JobSummary
	// StoppedBy lists the queue, tenant and rule pauses that apply to it.
	StoppedBy []string
	// LastRun and LastRunRemoved are the results of query.LastRun.
	LastRun        *storagev1.Execution
	LastRunRemoved bool
	// LastSuccessMS and LastFailureMS are the results of query.LastOutcomes. Only GetJob sets them.
	LastSuccessMS, LastFailureMS int64
}

// GetJob returns a job that exists and is not deleted.
func GetJob(ctx context.Context, s shard.Source, job keys.JobRef, stale bool) (Job, error) {
	return OfJob(ctx, s, job, stale, func(r rows.Reader) (Job, error) {
		view, ok := query.GetJob(r, job.Tenant, job.JobID)
		if !ok || view.State == storagev1.JobState_JOB_STATE_DELETED {
			return Job{}, noJob(job)
		}
		found := Job{View: &view, StoppedBy: stoppedBy(query.NewStops(r, job.Tenant), &view)}
		found.LastRun, found.LastRunRemoved = query.LastRun(r, &view)
		found.LastSuccessMS, found.LastFailureMS = query.LastOutcomes(r, &view)
		return found, nil
	})
}

// FindJob returns a job or its tombstone. If there is neither, the view's Job is nil.
func FindJob(ctx context.Context, s shard.Source, job keys.JobRef, stale bool) (query.JobView, error) {
	return OfJob(ctx, s, job, stale, func(r rows.Reader) (query.JobView, error) {
		view, _ := query.GetJob(r, job.Tenant, job.JobID)
		return view, nil
	})
}

// LiveJobRow returns only the row of a job, or nil if it is missing or deleted.
func LiveJobRow(ctx context.Context, s shard.Source, job keys.JobRef) (*storagev1.Job, error) {
	return OfJob(ctx, s, job, false, func(r rows.Reader) (*storagev1.Job, error) {
		if j := rows.ReadJob(r, job.Tenant, job.JobID); j.GetState() != storagev1.JobState_JOB_STATE_DELETED {
			return j, nil
		}
		return nil, nil
	})
}

// StoppedBy returns Job.StoppedBy, or nil if there is no such job.
func StoppedBy(ctx context.Context, s shard.Source, job keys.JobRef) ([]string, error) {
	return OfJob(ctx, s, job, false, func(r rows.Reader) ([]string, error) {
		view, _ := query.GetJob(r, job.Tenant, job.JobID)
		return stoppedBy(query.NewStops(r, job.Tenant), &view), nil
	})
}

// stoppedBy lists the queue, tenant and rule pauses that apply to a job. It returns nil for an exhausted or deleted job.
func stoppedBy(stops *query.Stops, view *query.JobView) []string {
	if view.State != storagev1.JobState_JOB_STATE_ACTIVE && view.State != storagev1.JobState_JOB_STATE_PAUSED {
		return nil
	}
	return stops.Of(view.Job)
}

// FinishedJobs returns those of the jobs that have finished, under the same keys. It skips the shards that cannot be read.
func FinishedJobs(ctx context.Context, s shard.Source, jobs map[int]keys.JobRef) map[int]query.FinishedJob {
	var mu sync.Mutex
	finished := map[int]query.FinishedJob{}
	failed, _ := ofJobs(ctx, s, jobs, func(r rows.Reader, keys []int) {
		for _, key := range keys {
			if f, ok := query.ReadFinished(r, jobs[key].Tenant, jobs[key].JobID); ok {
				mu.Lock()
				finished[key] = f
				mu.Unlock()
			}
		}
	})
	maps.DeleteFunc(finished, func(key int, _ query.FinishedJob) bool { return failed[key] != nil })
	return finished
}

// maxPreviewInstants limits how many occurrences of a cron job a resume preview counts.
const maxPreviewInstants = 100_000

// PreviewResume returns what resuming a job at nowMS would do with its missed occurrences.
func PreviewResume(
	ctx context.Context, s shard.Source, cal *schedule.Calendar, job keys.JobRef, stale bool, rule storagev1.CatchUp, nowMS int64,
) (query.ResumePreview, error) {
	count := func(sched *storagev1.Schedule, fromMS, toMS int64) (n uint64, more bool, err error) {
		if sched.Every != nil {
			return series.CountEvery(sched.Every, fromMS, toMS), false, nil
		}
		_, _, n, more, err = cal.Pass(sched.Cron, fromMS, toMS, maxPreviewInstants)
		return n, more, err
	}
	return OfJob(ctx, s, job, stale, func(r rows.Reader) (query.ResumePreview, error) {
		preview, exists, err := query.PreviewResume(r, job.Tenant, job.JobID, rule, nowMS, count)
		if err == nil && !exists {
			err = noJob(job)
		}
		return preview, err
	})
}

// LiveExecutionKeys returns the keys of up to limit unfinished executions of a job.
func LiveExecutionKeys(ctx context.Context, s shard.Source, job keys.JobRef, limit int) ([][]byte, error) {
	return OfJob(ctx, s, job, false, func(r rows.Reader) ([][]byte, error) {
		keys, _ := query.LiveExecutionKeys(r, job.Tenant, job.JobID, limit)
		return keys, nil
	})
}

// FindBackfill returns the task of one of a job's backfills, or nil.
func FindBackfill(ctx context.Context, s shard.Source, job keys.JobRef, taskID string) (*storagev1.Task, error) {
	return OfJob(ctx, s, job, false, func(r rows.Reader) (*storagev1.Task, error) { return rows.ReadTask(r, taskID), nil })
}
