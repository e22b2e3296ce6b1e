package guard

import (
	"cmp"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// A workflow reaches into the queues of its steps. Defining, changing or starting one needs a grant for each of them, and so does
// stopping a run that has started. A step without a queue is covered by the check of its job.

// step is a workflow step, in a request or stored.
type step interface {
	GetName() string
	GetQueue() string
}

// needSteps checks the queues of steps. The error may name one, because whoever may read a job can see its steps.
func needSteps[S step](s *scope, p access.Permission, tenant string, steps []S) error {
	for _, step := range steps[:min(len(steps), bound.MaxSteps)] { // the handler rejects a longer list, and an invalid name
		switch queue := step.GetQueue(); {
		case !validate.IsName(queue):
		case !s.principal.Allows(p, tenant, queue):
			return denied(s.principal, p, fmt.Sprintf(" for tenant %q and queue %q, which step %.80q runs in", tenant, queue, step.GetName()))
		default:
			s.reach(tenant, queue)
		}
	}
	return nil
}

// needStoredSteps checks the steps of the job that s has read.
func needStoredSteps(s *scope) error {
	if s.stored.GetState() == storagev1.JobState_JOB_STATE_DELETED {
		return nil
	}
	return needSteps(s, access.Write, s.tenant, s.stored.GetTemplate().GetSteps())
}

// needStepsAndChildren checks the steps of the matching runs that have started and not finished, and the children that the call would
// cancel. Runs keep the definition that they started with, so the job's own does not decide. If the filter selects jobs, it includes the
// executions that they have left in other queues.
func needStepsAndChildren(s *scope, f *storagev1.Selection, selectsJobs bool) error {
	isSelected := func(r rows.Reader, e *storagev1.Execution) bool {
		if e.State >= storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
			return false
		}
		if matches := filters.Selects(r, f, e); matches || !selectsJobs {
			return matches
		}
		j, job := rows.ReadJob(r, e.Tenant, e.JobId), keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}
		return j.GetIncarnation() == e.Incarnation && filters.SelectsJob(f, job, cmp.Or(j.Template.GetQueue(), j.Queue), j.Labels)
	}
	job := keys.JobRef{Tenant: f.Tenant, JobID: f.JobId}
	if running := storagev1.ExecutionState_EXECUTION_STATE_RUNNING; filters.MayHaveState(f, running) {
		err := reads.CheckExecutions(s.ctx, s.guard.state, job, running, func(r rows.Reader, e *storagev1.Execution) error {
			if !isSelected(r, e) {
				return nil
			}
			return needRunSteps(s, access.Write, e)
		})
		if err != nil {
			return err
		}
	}
	return needChildren(s, access.Write, job, isSelected)
}

// needDeadSteps checks the steps and children of the dead letters that a requeue or a purge selects by a filter, and the definitions that
// a requeue adopts. The search has no limit, because other dead letters must not be able to hide a run from it, and the task reads the
// same rows.
func needDeadSteps(s *scope, req validate.DeadLetterSelection) error {
	var v validate.Violations
	f := v.Selection(req, anyTimeMS)
	if f == nil || s.principal.Allows(access.Operate, f.Tenant, access.All) {
		return nil
	}
	if err := v.Err(); err != nil {
		return err
	}
	job, dead := keys.JobRef{Tenant: f.Tenant, JobID: f.JobId}, storagev1.ExecutionState_EXECUTION_STATE_DEAD
	isSelected := func(r rows.Reader, e *storagev1.Execution) bool { return e.State == dead && filters.Selects(r, f, e) }
	if err := needChildren(s, access.Operate, job, isSelected); err != nil {
		return err
	}
	return reads.CheckExecutions(s.ctx, s.guard.state, job, dead, func(r rows.Reader, e *storagev1.Execution) (err error) {
		if !isSelected(r, e) {
			return nil
		}
		if len(e.Template.GetSteps()) > 0 {
			err = needRunSteps(s, access.Operate, e)
		}
		if requeue, ok := req.(*v1.RequeueDeadLettersRequest); ok && err == nil {
			err = needAdopted(s, keys.IdentityOf(e), reads.AdoptedQueues(r, e, requeue.UseCurrentDefinition))
		}
		return err
	})
}

// needAdoptedByID checks the definitions that the dead letters of a requeue by ids would adopt.
func needAdoptedByID(s *scope, req *v1.RequeueDeadLettersRequest) error {
	var ids []keys.Identity
	for _, text := range req.ExecutionIds[:min(len(req.ExecutionIds), limits.MaxDeadLetterIDs)] { // the handler rejects a longer list
		if id, err := keys.ParseExecutionID(text); err == nil && !s.principal.Allows(access.Operate, id.Tenant, access.All) {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	adopted, err := reads.FindAdoptedQueues(s.ctx, s.guard.state, ids, req.UseCurrentDefinition)
	for i := 0; err == nil && i < len(ids); i++ {
		err = needAdopted(s, ids[i], adopted[i])
	}
	return err
}

// needAdopted checks the queues of the template, if any, that a requeue gives a dead letter.
func needAdopted(s *scope, id keys.Identity, t *storagev1.Template) error {
	if t == nil {
		return nil
	}
	err := cmp.Or(s.needStored(access.Operate, id.Tenant, t.Queue), needSteps(s, access.Operate, id.Tenant, t.Steps))
	if denial, ok := errors.AsType[*connect.Error](err); ok {
		return connect.Errorf(denial.Code(), "%s, because %s would adopt the job's current definition", denial.Message(), id)
	}
	return err
}

// needRunSteps checks a run that a search has found. The error names it, so that the caller can narrow the filter.
func needRunSteps(s *scope, p access.Permission, e *storagev1.Execution) error {
	if err := s.needStored(p, e.Tenant, e.Template.Queue); err != nil {
		return err
	}
	if denial, ok := errors.AsType[*connect.Error](needSteps(s, p, e.Tenant, e.Template.Steps)); ok {
		return connect.Errorf(denial.Code(), "%s, because the call would affect the workflow run %s", denial.Message(), keys.ExecutionID(e))
	}
	return nil
}

// debouncedSteps maps the jobs of a request to what their debounce keys would replace or cancel.
type debouncedSteps map[*v1.JobSpec]reads.Debounced

// readDebouncedSteps fills s.debounced, with one read of each shard. It skips the creates whose outcome cannot depend on it.
func readDebouncedSteps(s *scope, creates ...*v1.CreateJobRequest) {
	var jobs []*v1.JobSpec
	var keys []reads.Debounce
	for _, create := range creates[:min(len(creates), limits.MaxBatchItems)] { // the handler rejects a longer list
		job := create.GetJob()
		if job.GetDebounceKey() == "" {
			continue
		}
		tenant, queue := cmp.Or(job.Tenant, limits.DefaultName), cmp.Or(job.Queue, limits.DefaultName)
		if !validate.IsName(tenant) || s.principal.Allows(access.Write, tenant, access.All) || !s.principal.Allows(access.Write, tenant, queue) {
			continue
		}
		jobs, keys = append(jobs, job), append(keys, reads.Debounce{
			Tenant: tenant, Queue: queue, Key: job.DebounceKey, Supersedes: job.SupersedeRetries,
			IDPrefix: idhash.KeyPrefix(idhash.TagOf(job.DebounceKey), queue, "", job.DebounceKey),
		})
	}
	if len(keys) == 0 {
		return
	}
	s.debounced = debouncedSteps{}
	for i, found := range reads.FindDebounced(s.ctx, s.guard.state, keys) {
		s.debounced[jobs[i]] = found
	}
}

// needDebouncedSteps checks the steps and children of the jobs that a create would replace or cancel.
func needDebouncedSteps(s *scope, found reads.Debounced) error {
	if found.Err != nil && !s.principal.Allows(access.Write, s.tenant, access.All) {
		return found.Err
	}
	for _, steps := range found.Workflows {
		if denial, ok := errors.AsType[*connect.Error](needSteps(s, access.Write, s.tenant, steps)); ok {
			return connect.Errorf(denial.Code(), "%s, because the debounce key would replace or cancel that workflow", denial.Message())
		}
	}
	return needChildQueues(s, access.Write, s.tenant, found.ChildQueues, "the job that it supersedes")
}
