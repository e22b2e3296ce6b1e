package jobs

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// replacedRetry describes the fields of a job's own retry policy that are lost to steps whose policies omit them, or returns "".
func replacedRetry(job *carillonv1.RetryPolicy, steps []*carillonv1.Step) string {
	const maxNamedSteps = 3
	var fields, names []string
	for _, step := range steps {
		if job == nil || step.GetRetry() == nil {
			continue
		}
		count := len(fields)
		for field := range job.ProtoReflect().Range {
			if !step.Retry.ProtoReflect().Has(field) {
				fields = append(fields, "retry."+string(field.Name()))
			}
		}
		if len(fields) > count {
			names = append(names, strconv.Quote(step.Name))
		}
	}
	if len(names) == 0 {
		return ""
	}
	where := "step " + strings.Join(names[:min(len(names), maxNamedSteps)], ", step ")
	if len(names) > maxNamedSteps {
		where += fmt.Sprintf(" and %d more", len(names)-maxNamedSteps)
	}
	slices.Sort(fields)
	return fmt.Sprintf("the job's %s will not apply in %s, because a step's retry policy replaces the job's as a whole, and the queue "+
		"or the defaults fill in what it omits; repeat each setting in the step", strings.Join(slices.Compact(fields), ", "), where)
}

// warnIfDead warns that a change to a one-shot job does not make its dead letter run.
func (s *Service) warnIfDead(ctx context.Context, ref validate.JobRef, job *carillonv1.Job) {
	if job.Schedule.GetAt() == nil || job.NextTime != nil {
		return
	}
	id := inspect(ctx, s.Shards, ref, false, func(r fsm.Reader) string {
		f, _ := fsm.ReadFinished(r, ref.Tenant, ref.ID)
		if f.Execution.GetState() != storagev1.ExecutionState_EXECUTION_STATE_DEAD || f.Execution.UpdatedTemplate == nil {
			return ""
		}
		return fsm.ExecutionID(f.Execution)
	})
	if id != "" {
		call.WarnOfState(ctx, "requeue_needed", "the job is a dead letter, and runs with its new definition only when you requeue it "+
			"(dead-letters requeue %s)", id)
	}
}
