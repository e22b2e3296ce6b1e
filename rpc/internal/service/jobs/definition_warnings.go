package jobs

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// warnIfDead warns that a change to a one-shot job does not make its dead letter run.
func (s *Service) warnIfDead(ctx context.Context, ref validate.JobRef, job *carillonv1.Job) {
	if job.Schedule.GetAt() == nil || job.NextTime != nil {
		return
	}
	id := inspect(ctx, s.Shards, ref, false, func(r rows.Reader) string {
		f, _ := query.ReadFinished(r, ref.Tenant, ref.ID)
		if f.Execution.GetState() != storagev1.ExecutionState_EXECUTION_STATE_DEAD || f.Execution.UpdatedTemplate == nil {
			return ""
		}
		return keys.ExecutionID(f.Execution)
	})
	if id != "" {
		call.WarnOfState(ctx, "requeue_needed", "the job is a dead letter, and runs with its new definition only when you requeue it "+
			"(dead-letters requeue %s)", id)
	}
}
