package convert

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Steps converts a workflow's definition. Nothing that a step inherits is filled in, so the result can be written back unchanged.
func Steps(steps []*storagev1.Step) (out []*carillonv1.Step) {
	for _, s := range steps {
		step := &carillonv1.Step{
			Name: s.Name, After: s.After, When: carillonv1.StepCondition(s.When), PayloadFrom: s.PayloadFrom, ForEach: s.ForEach,
			Parallelism: s.Parallelism, Queue: s.Queue, ContentType: s.ContentType, Headers: Map(s.Headers), Retry: OwnRetry(s.Retry),
			Lease: OptionalDuration(s.LeaseMs), AttemptTimeout: OptionalDuration(s.AttemptTimeoutMs), AtMostOnce: s.AtMostOnce,
		}
		if s.HasPriority {
			step.Priority = new(s.Priority)
		}
		if s.HasPayload {
			step.Payload = append([]byte{}, s.Payload...) // present even if it is empty
		}
		out = append(out, step)
	}
	return out
}

// StepStatuses converts the progress of a run's steps.
func StepStatuses(run *query.RunView) (out []*carillonv1.StepStatus) {
	for i, p := range run.Steps {
		s := run.Execution.Template.Steps[i]
		status := &carillonv1.StepStatus{
			Name: p.Name, State: carillonv1.StepState(p.State), After: s.After, ForEach: s.ForEach, Queue: p.Queue,
			When:  cmp.Or(carillonv1.StepCondition(s.When), carillonv1.StepCondition_STEP_CONDITION_SUCCEEDED),
			Items: p.Items, Active: uint32(len(p.Live)), Succeeded: p.Succeeded, Failed: p.Failed, Error: p.Error,
			StartTime: OptionalTime(p.StartedMs), FinishTime: OptionalTime(p.FinishedMs),
		}
		if !p.FansOut && status.Active+status.Succeeded+status.Failed > 0 {
			status.ExecutionId = run.ItemID(p, 0)
		}
		out = append(out, status)
	}
	return out
}

// SequenceOnFailure returns the policy of a job's sequence, which may be nil.
func SequenceOnFailure(s *storagev1.Sequence) carillonv1.SequenceOnFailure {
	switch {
	case s == nil:
		return carillonv1.SequenceOnFailure_SEQUENCE_ON_FAILURE_UNSPECIFIED
	case s.ContinueOnFailure:
		return carillonv1.SequenceOnFailure_SEQUENCE_ON_FAILURE_CONTINUE
	}
	return carillonv1.SequenceOnFailure_SEQUENCE_ON_FAILURE_BLOCK
}

// addWorkflow sets the fields of a run or a step.
func addWorkflow(out *carillonv1.Execution, e *storagev1.Execution) {
	if out.StepCount = uint32(len(e.Template.GetSteps())); out.StepCount > 0 {
		out.MaxAttempts = 0 // only its steps have attempts
	}
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP {
		ref := keys.ParseStep(e.Discriminator)
		if out.RunId, out.Step = query.RunID(e), ref.Name; ref.FansOut {
			out.Item = new(ref.Item)
		}
	}
}
