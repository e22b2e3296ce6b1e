package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// inspect reads a job's shard for the sake of a warning, and returns the zero value if that fails.
func inspect[T any](ctx context.Context, shards propose.Client, ref validate.JobRef, stale bool, read func(rows.Reader) T) T {
	ctx, cancel := context.WithTimeout(ctx, warningReadTimeout)
	defer cancel()
	found, _ := reads.OfJob(ctx, shards, ref.Key(), stale, func(r rows.Reader) (T, error) { return read(r), nil })
	return found
}

// triggered is what the warnings about a trigger need to know of its job.
type triggered struct {
	job       *carillonv1.Job
	stoppedBy []string
}

// warnOfTrigger warns if a triggered execution does not run yet.
func (s *Service) warnOfTrigger(ctx context.Context, ref validate.JobRef, executionID string) {
	t := inspect(ctx, s.Shards, ref, false, func(r rows.Reader) (t triggered) {
		view, ok := query.GetJob(r, ref.Tenant, ref.ID)
		if !ok || view.State == storagev1.JobState_JOB_STATE_DELETED {
			return t
		}
		t.job, t.stoppedBy = jobOf(&view), query.NewStops(r, ref.Tenant).Of(view.Job)
		return t
	})
	if t.job == nil || !guard.CallerOf(ctx).MayRead(ref.Tenant, cmp.Or(t.job.Queue, access.All)) {
		return
	}
	var until []string
	if t.job.State == carillonv1.JobState_JOB_STATE_PAUSED {
		until = append(until, "the job is resumed")
	}
	if len(t.stoppedBy) > 0 {
		until = append(until, "the pause of "+strings.Join(t.stoppedBy, ", ")+" ends")
	}
	if len(until) > 0 {
		call.WarnOfState(ctx, "job_paused", "job %q is paused, so the triggered execution does not run until %s", ref.ID, strings.Join(until, " and "))
	}
}

// warnOfLeftBehind warns of the executions that did not follow a recurring job to its new queue.
func (s *Service) warnOfLeftBehind(ctx context.Context, ref validate.JobRef) {
	left := inspect(ctx, s.Shards, ref, false, func(r rows.Reader) []*storagev1.Execution { return query.LeftBehind(r, ref.Tenant, ref.ID) })
	left = slices.DeleteFunc(left, func(e *storagev1.Execution) bool {
		return !guard.CallerOf(ctx).MayRead(ref.Tenant, e.Template.GetQueue())
	})
	if len(left) == 0 {
		return
	}
	first := left[0]
	id, queue := keys.ExecutionID(first), first.Template.GetQueue()
	others := ""
	if len(left) > 1 {
		others = fmt.Sprintf(" (as are at least %d more of the job's executions, there or in other earlier queues)", len(left)-1)
	}
	if first.Blocks {
		call.WarnOfState(ctx, "job_blocked", "the job does not run until execution %s has ended, which is still waiting in queue %q%s; "+
			"cancel it (executions cancel) or run a worker on that queue", id, queue, others)
		return
	}
	call.WarnOfState(ctx, "executions_not_moved", "execution %s is still waiting in queue %q%s; cancel it (executions cancel) or run a worker on that queue",
		id, queue, others)
}

// hasEnded reports whether one of a job's executions is known to be over, so that warnings about it would be out of date.
func (s *Service) hasEnded(ctx context.Context, ref validate.JobRef, executionID string) bool {
	return inspect(ctx, s.Shards, ref, false, func(r rows.Reader) bool {
		e, _, ok := query.Find(r, executionID)
		return !ok || e.FinishedMs != 0
	})
}
