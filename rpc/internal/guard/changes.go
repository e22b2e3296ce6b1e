package guard

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// This file checks the changes to jobs that reach beyond a job's own queue: into the queue that it moves to, or into those in which it
// still has executions. Cancelling, holding or releasing an execution through its job needs the same grant as cancelling it directly.

func inspectUpdateJob(s *scope, r *v1.UpdateJobRequest) error {
	if err := cmp.Or(needStoredSteps(s), needSteps(s, access.Write, s.tenant, r.Job.GetSteps())); err != nil {
		return err
	}
	fields := updatedFields(r.UpdateMask, r.Job)
	if queue := named(r.Job.GetQueue(), anyName); queue != anyName {
		if err := s.need(access.Write, namedOrDefault(r.Tenant), queue); err != nil {
			return err
		}
		s.changed = []tenantQueue{{s.tenant, s.queue}, {s.tenant, queue.name}}
	}
	if r.Job.GetOverlap() == v1.Overlap_OVERLAP_CANCEL_RUNNING ||
		slices.Contains(fields, "schedule") && s.stored.GetOverlap() == storagev1.Overlap_OVERLAP_CANCEL_RUNNING {
		s.cancels = anyExecution
	}
	if slices.Contains(fields, "state") || s.cancels != nil {
		return needExecutionQueues(s)
	}
	return nil
}

func inspectPutJob(s *scope, r *v1.PutJobRequest) error {
	if err := s.putJob(cmp.Or(r.Tenant, r.Job.GetTenant()), r.Id, r.Job); err != nil {
		return err
	}
	s.changed = []tenantQueue{{s.tenant, s.queue}, {s.tenant, cmp.Or(r.Job.GetQueue(), limits.DefaultName)}}
	if r.Job.GetOverlap() == v1.Overlap_OVERLAP_CANCEL_RUNNING {
		s.cancels = anyExecution
		return needExecutionQueues(s)
	}
	return nil
}

func inspectFilterTask(s *scope, r filterRequest) error {
	if s.principal.Allows(access.Write, s.tenant, access.All) {
		return nil
	}
	var v validate.Violations
	filter := v.Selection(r, anyTimeMS)
	if err := v.Err(); err != nil || filter == nil { // the handler rejects a request without a filter
		return err
	}
	_, deletesJobs := r.(*v1.DeleteJobsRequest)
	err := needStepsAndChildren(s, filter, deletesJobs)
	if deletesJobs && err == nil {
		err = searchExecutionQueues(s, filter)
	}
	return err
}

// needExecutionQueues checks the queues of the unfinished executions of the job that s has read.
func needExecutionQueues(s *scope) error {
	j := s.stored
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED || s.principal.Allows(access.Write, s.tenant, access.All) {
		return nil
	}
	if err := needStepsAndChildren(s, &storagev1.Selection{Tenant: s.tenant, JobId: s.name}, true); err != nil {
		return err
	}
	if j.Schedule.GetAtMs() != 0 && !j.Triggered { // its only execution is in its own queue
		return nil
	}
	filter := &storagev1.Selection{Tenant: s.tenant, JobId: s.name, Queue: s.queue}
	return searchExecutionQueues(s, filter)
}

// searchExecutionQueues denies a call if a job that matches filter has an unfinished execution in a queue that the caller may not
// change.
func searchExecutionQueues(s *scope, filter *storagev1.Selection) error {
	isElsewhere := func(queue string) bool { return !s.principal.Allows(access.Write, s.tenant, queue) }
	found, err := reads.HasExecutionElsewhere(s.ctx, s.guard.state, filter, isElsewhere)
	switch {
	case err != nil:
		return err
	case found:
		return denied(s.principal, access.Write, fmt.Sprintf(
			" for another queue of tenant %q, in which this call would affect an unfinished execution; try again when that has ended", s.tenant))
	}
	return nil
}
