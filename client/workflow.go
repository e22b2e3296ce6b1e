package client

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Conditions for [Step.When].
const (
	// WhenSucceeded, the default, runs a step if all the steps in After succeeded.
	WhenSucceeded = carillonv1.StepCondition_STEP_CONDITION_SUCCEEDED
	// WhenFailed runs a step if any of its ancestors failed.
	WhenFailed = carillonv1.StepCondition_STEP_CONDITION_FAILED
	// WhenAlways runs a step in any case, unless the run was cancelled or timed out.
	WhenAlways = carillonv1.StepCondition_STEP_CONDITION_ALWAYS
	// WhenCleanup is WhenAlways, but also runs a step after its run was cancelled or timed
	// out, once its ancestors have stopped.
	WhenCleanup = carillonv1.StepCondition_STEP_CONDITION_CLEANUP
)

// Step is one step of a workflow; see [Job.Steps]. Workers receive it as an ordinary
// [Execution], which [Mux] routes by the step's name. It gets the job's payload, unless
// one of Payload, PayloadFrom and ForEach is set.
type Step struct {
	// Name is unique in the workflow: 1 to 64 letters, digits, hyphens or underscores.
	Name string
	// After names the steps that must finish first. These, and the ones that they wait
	// for in turn, are the step's ancestors.
	After []string
	// When is the condition under which the step then runs. Otherwise it is skipped.
	When carillonv1.StepCondition
	// PayloadFrom names the ancestors whose results become the payload. One result is
	// passed unchanged, and several as a JSON object keyed by name.
	PayloadFrom []string
	// ForEach names an ancestor whose result is a JSON array, or an integer N that stands
	// for 0 to N-1. The step runs once per element, and its result is {"count":N}.
	ForEach string
	// Parallelism is how many items of ForEach may be unfinished at once. The default is 100.
	Parallelism uint32
	// Payload is the step's own payload unless it is nil, and ContentType its media type.
	Payload     []byte
	ContentType string
	// Headers are added to the job's, and replace those with the same key.
	Headers map[string]string

	// The remaining fields replace the job's, unless they are left at zero.
	Queue                 string
	Priority              *uint32
	Retry                 *RetryPolicy
	Lease, AttemptTimeout time.Duration
	// AtMostOnce is [Job.AtMostOnce] for this step alone.
	AtMostOnce bool
}

// Spec converts the step to its protobuf message, for example for [Client.UpdateJob].
func (s Step) Spec() *carillonv1.Step {
	return &carillonv1.Step{
		Name: s.Name, After: s.After, When: s.When, PayloadFrom: s.PayloadFrom, ForEach: s.ForEach, Parallelism: s.Parallelism,
		Payload: s.Payload, ContentType: s.ContentType, Headers: s.Headers, Queue: s.Queue, Priority: s.Priority,
		Retry: s.Retry, Lease: duration(s.Lease), AttemptTimeout: duration(s.AttemptTimeout), AtMostOnce: s.AtMostOnce,
	}
}

func stepSpecs(steps []Step) (specs []*carillonv1.Step) {
	for _, s := range steps {
		specs = append(specs, s.Spec())
	}
	return specs
}

// ListSteps iterates over the executions of a workflow run's steps, with their results,
// ordered by step and item. It pages like [Client.ListJobs]. A step that is pending or
// was skipped has no execution; [Client.ListStepsPage] reports on those too.
func (c *Client) ListSteps(ctx context.Context, req *carillonv1.ListStepsRequest) iter.Seq2[*carillonv1.Execution, error] {
	return paging.Items(paging.Pages(ctx, c.ListStepsPage, req), (*carillonv1.ListStepsResponse).GetExecutions)
}

// ListStepsPage returns a workflow run, the progress of all its steps, and one page of
// [Client.ListSteps]. A page can be empty without being the last.
func (c *Client) ListStepsPage(ctx context.Context, req *carillonv1.ListStepsRequest) (*carillonv1.ListStepsResponse, error) {
	return unary(ctx, c, standard, c.executions.ListSteps, req)
}

// Item is the outcome of one item of a step. A step without [Step.ForEach] has one.
type Item struct {
	// Index counts from 0.
	Index uint32
	// Value is the item's JSON. It is nil without [Step.ForEach].
	Value []byte
	// Succeeded is false if the item failed permanently or was cancelled. It then has no
	// Result, and may have an Error.
	Succeeded bool
	Result    []byte
	Error     string
}

// Items iterates over the items that an ancestor of this workflow step has started, in
// order. It fetches a page at a time, and stops after the first error. It needs only the
// worker's credentials, and works until the attempt ends.
//
// An item whose result was not stored whole has no Result, and comes with [ErrResultTruncated]
// or [ErrResultUnavailable]. The iteration can continue after these two errors.
func (e *Execution) Items(ctx context.Context, step string) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		c := e.client
		if c == nil {
			yield(Item{}, errors.New("list items: the execution does not come from a worker; in a test, use package clienttest"))
			return
		}
		req := &carillonv1.ListItemsRequest{Id: e.id, LeaseToken: e.token, Step: step}
		for x, err := range paging.Items(pages(ctx, c, standard, c.steps.ListItems, req), (*carillonv1.ListItemsResponse).GetExecutions) {
			succeeded := x.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
			item := Item{Index: x.GetItem(), Value: x.GetPayload(), Succeeded: succeeded, Error: x.GetError()}
			if err == nil {
				item.Result, err = ResultOf(x)
			}
			if !yield(item, err) {
				return
			}
		}
	}
}
