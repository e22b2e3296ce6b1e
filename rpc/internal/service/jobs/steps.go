package jobs

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// parseSteps validates a workflow's steps and returns their stored form.
func (s *Service) parseSteps(v *validate.Violations, steps []*carillonv1.Step) (stored []*storagev1.Step) {
	faults := len(v.List)
	for i, step := range steps[:min(len(steps), bound.MaxSteps+1)] { // one too many is enough to be refused
		var own validate.Violations
		stored = append(stored, s.parseStep(&own, step))
		for _, fault := range own.List {
			v.Add(fmt.Sprintf("job.steps[%d]%s", i, strings.TrimPrefix(fault.Field, "job")), "of step %.80q %s", step.Name, fault.Description)
		}
		v.Warnings = append(v.Warnings, own.Warnings...)
	}
	if r := spec.ValidSteps(stored); r != nil && len(v.List) == faults {
		v.Add("job."+r.Field, "is invalid: %s", r.Message)
	}
	return stored
}

// parseStep checks the settings that a step shares with a job, and reports them under the paths of the job's fields. Unset ones stay
// unset, because they follow the job.
func (s *Service) parseStep(v *validate.Violations, step *carillonv1.Step) *storagev1.Step {
	out := &storagev1.Step{
		Name: step.Name, After: step.After, PayloadFrom: step.PayloadFrom, ForEach: step.ForEach, Parallelism: step.Parallelism,
		Queue: step.Queue, ContentType: step.ContentType, Headers: parseHeaders(v, step.Headers),
		HasPayload:       step.Payload != nil || step.PayloadText != nil || step.PayloadJson != nil,
		Payload:          v.Data("job.payload", step.Payload, step.PayloadText, step.PayloadJson),
		LeaseMs:          v.DurationOption(joboption.Lease, step.Lease),
		AttemptTimeoutMs: v.DurationOption(joboption.AttemptTimeout, step.AttemptTimeout),
		AtMostOnce:       step.AtMostOnce,
	}
	v.OptionalName("job.queue", step.Queue)
	s.payload(v, out.Payload, step.ContentType, "")
	refuseStepHeaders(v, out.Headers)
	if step.When != carillonv1.StepCondition_STEP_CONDITION_SUCCEEDED { // the default has one stored form
		out.When = storagev1.StepCondition(step.When)
	}
	if step.Priority != nil {
		out.HasPriority, out.Priority = true, parsePriority(v, step.Priority)
	}
	if step.Retry != nil {
		// Unlike a job's policy, this one is complete before it is hashed, because no earlier release has stored such a hash.
		out.Retry = v.Retry("job.retry", step.Retry)
		validate.CompleteRetry(out.Retry, step.Retry)
	}
	return out
}

// checkWorkflow checks the job's own fields against its steps, if it has any.
func checkWorkflow(v *validate.Violations, t *storagev1.Template) {
	if len(t.Steps) == 0 {
		if t.RunTimeoutMs != 0 {
			v.Add("job.run_timeout", "is only for a job with steps; remove it, and use attempt_timeout or retry.max_elapsed instead")
		}
		return
	}
	refuseStepHeaders(v, t.Headers)
	size := len(t.Payload)
	for _, step := range t.Steps {
		size += step.SizeVT()
	}
	if size > limits.LargestMaxPayloadBytes { // the definition must fit into one command
		v.Add("job.payload", "has %d bytes together with the steps; at most %d are allowed", size, limits.LargestMaxPayloadBytes)
	}
}

// checkUpdatedWorkflow is checkWorkflow for the job that an update would produce. It reads the job only if the check could fail.
func (s *Service) checkUpdatedWorkflow(ctx context.Context, u *storagev1.UpdateJob, key string) error {
	t := u.Template
	if !slices.Contains(u.Fields, "steps") && t.RunTimeoutMs == 0 && !slices.ContainsFunc(t.Headers, isStepHeader) &&
		len(t.Payload)+bound.MaxWorkflowBytes <= limits.LargestMaxPayloadBytes {
		return nil
	}
	merged, err := reads.OfJob(ctx, s.Shards, keys.JobRef{Tenant: u.Tenant, JobID: u.JobId}, false, func(r rows.Reader) (*storagev1.Template, error) {
		if query.RecordedUpdate(r, u.Tenant, u.JobId, recordKeyOf("update", key), u.Hash) != nil {
			return nil, nil // a retry gets its original result, whatever the job has become
		}
		view, _ := query.GetJob(r, u.Tenant, u.JobId)
		old := view.Job.GetTemplate()
		if old == nil {
			return nil, nil // the update reports that the job is missing or has started
		}
		return &storagev1.Template{Steps: old.Steps, Headers: old.Headers, Payload: view.Payload, RunTimeoutMs: old.RunTimeoutMs}, nil
	})
	if err != nil {
		return err
	}
	if merged == nil {
		merged = &storagev1.Template{}
	} else if slices.Contains(u.Fields, "run_timeout") {
		merged.RunTimeoutMs = t.RunTimeoutMs
	}
	for _, field := range u.Fields {
		switch field {
		case "steps":
			merged.Steps = t.Steps
		case "headers":
			merged.Headers = t.Headers
		case "payload", "payload_ref":
			merged.Payload = t.Payload
		}
	}
	var v validate.Violations
	checkWorkflow(&v, merged)
	return v.Err()
}

// isStepHeader reports whether the server adds a header with this key to the executions of steps.
func isStepHeader(h *storagev1.KeyValue) bool {
	return h.Key == jobheader.Step || h.Key == jobheader.Item
}

func refuseStepHeaders(v *validate.Violations, headers []*storagev1.KeyValue) {
	if i := slices.IndexFunc(headers, isStepHeader); i >= 0 {
		v.Add("job.headers", "has key %q, which the server sets in a workflow; remove it", headers[i].Key)
	}
}
