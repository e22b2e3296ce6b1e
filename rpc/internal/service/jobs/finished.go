package jobs

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

const (
	// warningReadTimeout limits how long the reads for a create's warning may delay the call.
	warningReadTimeout = time.Second
	// MaxFinishedChecks is how many of a batch's duplicates are checked for whether their jobs have finished.
	MaxFinishedChecks = 100
)

// warnIfFinished warns if a job that the caller tried to create again has finished, and reports whether it warned.
func (s *Service) warnIfFinished(ctx context.Context, ref validate.JobRef) (finished bool) {
	s.eachFinished(ctx, map[int]validate.JobRef{0: ref}, func(_ int, w call.Warning) {
		c := call.From(ctx)
		c.Warnings, finished = append(c.Warnings, w), true
	})
	return finished
}

// eachFinished calls fn with a warning for each of the jobs that has finished and that the caller may read. It reads each shard
// once, and skips those that fail.
func (s *Service) eachFinished(ctx context.Context, jobs map[int]validate.JobRef, fn func(i int, w call.Warning)) {
	if len(jobs) == 0 {
		return
	}
	keys := map[int]keys.JobRef{}
	for i, ref := range jobs {
		keys[i] = ref.Key()
	}
	ctx, cancel := context.WithTimeout(ctx, warningReadTimeout)
	defer cancel()
	for i, f := range reads.FinishedJobs(ctx, s.Shards, keys) {
		if guard.CallerOf(ctx).MayRead(jobs[i].Tenant, cmp.Or(f.Job.GetTemplate().GetQueue(), f.Job.Queue, access.All)) {
			fn(i, finishedWarning(jobs[i].ID, f))
		}
	}
}

// finishedWarning says that a job will not run again, and how to get another run.
func finishedWarning(id string, f query.FinishedJob) call.Warning {
	what, remedy := "already exists and has finished", "use a new id or idempotency key, trigger the job, or delete it first"
	if e := f.Execution; e != nil {
		state := strings.ToLower(strings.TrimPrefix(e.State.String(), "EXECUTION_STATE_"))
		what += fmt.Sprintf(" (%s at %s)", state, time.UnixMilli(e.FinishedMs).UTC().Format(time.RFC3339))
	}
	switch {
	case f.Job.State == storagev1.JobState_JOB_STATE_DELETED:
		what, remedy = "was created by an earlier request and no longer exists", "use a new idempotency key"
	case f.Execution.GetUpdatedTemplate() != nil:
		remedy = "requeue its dead letter, which then takes the new definition"
	case f.Job.UniqueKey != "" || f.Job.DebounceKey != "":
		remedy = "use a new idempotency key"
	case f.Job.Sequence != nil:
		remedy = "use a new id or idempotency key, or delete the job first"
	case f.Job.Schedule.GetAtMs() != 0:
		remedy += "; for a name that is free again after each run, use unique_key (--unique-key) instead of an id"
	}
	return call.NewWarning(true, "job_finished", "job %q %s, so it will not run again; for another run, %s", []any{id, what, remedy})
}
