package reads

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Steps is a workflow run with a page of the executions of its steps.
type Steps struct {
	Run        *query.RunView
	Executions []*storagev1.Execution
}

// ListSteps lists the executions of the run that id names, or is a step of. Whether the execution is part of a workflow and which
// steps that has is revealed only if mayRead, which is given the run or else the execution itself, returns nil.
func ListSteps(
	ctx context.Context, s shard.Source, id keys.Identity, f query.ItemFilter, p Paging, mayRead func(*storagev1.Execution) error,
) (page Steps, next string, err error) {
	list := shard.ListOf("steps", id.String(), f.Step, strconv.FormatBool(f.FailedOnly))
	var subject *storagev1.Execution
	page, next, err = pageOfJob(ctx, s, jobOf(id), list, p, func(r rows.Reader, from []byte) (Steps, []byte, error) {
		found, err := findExecution(r, id, false)
		if err != nil {
			// A paused one-shot job has no execution row, but its steps are pending all the same.
			job, _ := query.FindOneShot(r, id.Tenant, id.JobID)
			if found.Row = job.Execution; found.Row == nil || job.ID != id {
				return Steps{}, nil, err
			}
		}
		run := query.ReadRun(r, found.Row)
		if subject = found.Row; run == nil {
			return Steps{}, nil, nil
		}
		subject = run.Execution
		executions, next := query.ListItems(r, run, f, from, p.Limit)
		for _, e := range executions {
			query.ReadNextRetry(r, e)
		}
		return Steps{run, executions}, next, nil
	})
	if err == nil {
		err = cmp.Or(mayRead(subject), stepsRefusal(subject, page.Run, f.Step))
	}
	return page, next, err
}

// ListAncestorItems lists the items of a step for the worker that has leased id, one of its descendants.
func ListAncestorItems(
	ctx context.Context, s shard.Source, id keys.Identity, fencing uint64, step string, p Paging,
) (items []*storagev1.Execution, next string, err error) {
	list := shard.ListOf("items", id.String(), step)
	return pageOfJob(ctx, s, jobOf(id), list, p, func(r rows.Reader, from []byte) ([]*storagev1.Execution, []byte, error) {
		run, refusal := query.ReadRunOfLease(r, id, fencing, step)
		if refusal != nil {
			return nil, nil, &shard.Refused{Refusal: refusal}
		}
		found, next := query.ListItems(r, run, query.ItemFilter{Step: step}, from, p.Limit)
		return found, next, nil
	})
}

// stepsRefusal returns why the steps of e cannot be listed, or nil.
func stepsRefusal(e *storagev1.Execution, run *query.RunView, step string) error {
	switch {
	case e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_STEP && len(e.Template.GetSteps()) == 0:
		return refuse(result.FailedPrecondition, "execution %q is not part of a workflow", keys.ExecutionID(e))
	case run == nil:
		return refuse(result.NotFound, "the workflow run of execution %q is no longer stored", keys.ExecutionID(e))
	case step != "" && !slices.ContainsFunc(run.Steps, func(p *storagev1.StepProgress) bool { return p.Name == step }):
		return &shard.Refused{Refusal: &result.Refusal{
			Code: result.InvalidArgument, Field: "step", Message: fmt.Sprintf("is %q, which is not a step of this run", step),
		}}
	}
	return nil
}

// CheckExecutions calls check for each execution of a job in a state, one at a time, and returns the first error. If job has no id, it
// reads those of the whole tenant. The state must be RUNNING or DEAD.
func CheckExecutions(
	ctx context.Context, s shard.Source, job keys.JobRef, state storagev1.ExecutionState, check func(rows.Reader, *storagev1.Execution) error,
) error {
	f := &storagev1.Selection{Tenant: job.Tenant, JobId: job.JobID, States: []storagev1.ExecutionState{state}}
	var failure error // kept apart from the errors of reading a shard
	read := shard.Reading(s, false, func(_ uint32, r rows.Reader) (struct{}, error) {
		more := state != storagev1.ExecutionState_EXECUTION_STATE_RUNNING || rows.ReadMeta(r).GetRunning() > 0
		for from := []byte(nil); more && failure == nil && ctx.Err() == nil; more = from != nil {
			var page []*storagev1.Execution
			page, from = query.ListExecutions(r, f, from, bound.MaxBatch, maxRowsPerPage)
			for _, e := range page {
				if failure == nil {
					failure = check(r, e)
				}
			}
		}
		return struct{}{}, ctx.Err()
	})
	_, err := shard.WithMap(s, func(m *shard.Map) ([]struct{}, error) {
		return shard.Gather(ctx, shardsFor(m, job.Tenant, job.JobID), 1, read)
	})
	return cmp.Or(failure, err)
}

// AdoptedQueues returns the queue and the StepQueues of the template that a requeue would give e, or nil if e would keep its own.
func AdoptedQueues(r rows.Reader, e *storagev1.Execution, usesCurrentDefinition bool) *storagev1.Template {
	if e == nil || !usesCurrentDefinition && e.UpdatedTemplate == nil {
		return nil
	}
	t, _ := query.CurrentDefinition(r, e)
	if t == nil {
		return nil
	}
	return &storagev1.Template{Queue: strings.Clone(t.Queue), Steps: StepQueues(t.Steps)}
}

// FindAdoptedQueues returns the AdoptedQueues of each execution.
func FindAdoptedQueues(
	ctx context.Context, s shard.Source, ids []keys.Identity, usesCurrentDefinition bool,
) ([]*storagev1.Template, error) {
	found := make([]*storagev1.Template, len(ids))
	_, err := findExecutions(ctx, s, ids, func(r rows.Reader, i int, e *storagev1.Execution, _ []byte) {
		found[i] = AdoptedQueues(r, e, usesCurrentDefinition)
	})
	return found, err
}
