package query

import (
	"context"
	"maps"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/schedule"
)

// Job is a job with the state that other rows hold about it.
type Job struct {
	View *fsm.JobView
	// Summary is set only on request.
	Summary *carillonv1.JobSummary
	// StoppedBy lists the queue, tenant and rule pauses that apply to it.
	StoppedBy []string
	// LastRun and LastRunRemoved are the results of fsm.LastRun.
	LastRun        *storagev1.Execution
	LastRunRemoved bool
	// LastSuccessMS and LastFailureMS are the results of fsm.LastOutcomes. Only GetJob sets them.
	LastSuccessMS, LastFailureMS int64
}

// GetJob returns a job that exists and is not deleted.
func GetJob(ctx context.Context, s shard.Source, job fsm.JobRef, stale bool) (Job, error) {
	return OfJob(ctx, s, job, stale, func(r fsm.Reader) (Job, error) {
		view, ok := fsm.GetJob(r, job.Tenant, job.JobID)
		if !ok || view.State == storagev1.JobState_JOB_STATE_DELETED {
			return Job{}, noJob(job)
		}
		found := Job{View: &view, StoppedBy: stoppedBy(fsm.NewStops(r, job.Tenant), &view)}
		found.LastRun, found.LastRunRemoved = fsm.LastRun(r, &view)
		found.LastSuccessMS, found.LastFailureMS = fsm.LastOutcomes(r, &view)
		return found, nil
	})
}

// FindJob returns a job or its tombstone. If there is neither, the view's Job is nil.
func FindJob(ctx context.Context, s shard.Source, job fsm.JobRef, stale bool) (fsm.JobView, error) {
	return OfJob(ctx, s, job, stale, func(r fsm.Reader) (fsm.JobView, error) {
		view, _ := fsm.GetJob(r, job.Tenant, job.JobID)
		return view, nil
	})
}

// LiveJobRow returns only the row of a job, or nil if it is missing or deleted.
func LiveJobRow(ctx context.Context, s shard.Source, job fsm.JobRef) (*storagev1.Job, error) {
	return OfJob(ctx, s, job, false, func(r fsm.Reader) (*storagev1.Job, error) {
		if j := fsm.ReadJob(r, job.Tenant, job.JobID); j.GetState() != storagev1.JobState_JOB_STATE_DELETED {
			return j, nil
		}
		return nil, nil
	})
}

// StoppedBy returns Job.StoppedBy, or nil if there is no such job.
func StoppedBy(ctx context.Context, s shard.Source, job fsm.JobRef) ([]string, error) {
	return OfJob(ctx, s, job, false, func(r fsm.Reader) ([]string, error) {
		view, _ := fsm.GetJob(r, job.Tenant, job.JobID)
		return stoppedBy(fsm.NewStops(r, job.Tenant), &view), nil
	})
}

// stoppedBy lists the queue, tenant and rule pauses that apply to a job. It returns nil for an exhausted or deleted job.
func stoppedBy(stops *fsm.Stops, view *fsm.JobView) []string {
	if view.State != storagev1.JobState_JOB_STATE_ACTIVE && view.State != storagev1.JobState_JOB_STATE_PAUSED {
		return nil
	}
	return stops.Of(view.Job)
}

// FinishedJobs returns those of the jobs that have finished, under the same keys. It skips the shards that cannot be read.
func FinishedJobs(ctx context.Context, s shard.Source, jobs map[int]fsm.JobRef) map[int]fsm.FinishedJob {
	var mu sync.Mutex
	finished := map[int]fsm.FinishedJob{}
	failed, _ := ofJobs(ctx, s, jobs, func(r fsm.Reader, keys []int) {
		for _, key := range keys {
			if f, ok := fsm.ReadFinished(r, jobs[key].Tenant, jobs[key].JobID); ok {
				mu.Lock()
				finished[key] = f
				mu.Unlock()
			}
		}
	})
	maps.DeleteFunc(finished, func(key int, _ fsm.FinishedJob) bool { return failed[key] != nil })
	return finished
}

// maxPreviewInstants limits how many occurrences of a cron job a resume preview counts.
const maxPreviewInstants = 100_000

// PreviewResume returns what resuming a job at nowMS would do with its missed occurrences.
func PreviewResume(
	ctx context.Context, s shard.Source, cal *schedule.Calendar, job fsm.JobRef, stale bool, rule storagev1.CatchUp, nowMS int64,
) (fsm.ResumePreview, error) {
	count := func(sched *storagev1.Schedule, fromMS, toMS int64) (n uint64, more bool, err error) {
		if sched.Every != nil {
			return fsm.CountEvery(sched.Every, fromMS, toMS), false, nil
		}
		_, _, n, more, err = cal.Pass(sched.Cron, fromMS, toMS, maxPreviewInstants)
		return n, more, err
	}
	return OfJob(ctx, s, job, stale, func(r fsm.Reader) (fsm.ResumePreview, error) {
		preview, exists, err := fsm.PreviewResume(r, job.Tenant, job.JobID, rule, nowMS, count)
		if err == nil && !exists {
			err = noJob(job)
		}
		return preview, err
	})
}

// LiveExecutionKeys returns the keys of up to limit unfinished executions of a job.
func LiveExecutionKeys(ctx context.Context, s shard.Source, job fsm.JobRef, limit int) ([][]byte, error) {
	return OfJob(ctx, s, job, false, func(r fsm.Reader) ([][]byte, error) {
		keys, _ := fsm.LiveExecutionKeys(r, job.Tenant, job.JobID, limit)
		return keys, nil
	})
}

// FindBackfill returns the task of one of a job's backfills, or nil.
func FindBackfill(ctx context.Context, s shard.Source, job fsm.JobRef, taskID string) (*storagev1.Task, error) {
	return OfJob(ctx, s, job, false, func(r fsm.Reader) (*storagev1.Task, error) { return fsm.ReadTask(r, taskID), nil })
}
