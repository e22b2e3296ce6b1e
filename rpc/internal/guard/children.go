package guard

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/shard/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Ending an execution cancels its unfinished children, and theirs. That needs the same grants as cancelling them directly.

// selector reports whether a call applies to an execution.
type selector func(fsm.Reader, *storagev1.Execution) bool

func anyExecution(fsm.Reader, *storagev1.Execution) bool { return true }

func isWorkflowRun(_ fsm.Reader, e *storagev1.Execution) bool { return len(e.Template.GetSteps()) > 0 }

// needChildren checks the queues of the descendants that the call would cancel. It searches the executions of one job or, if job has no
// id, of the whole tenant.
func needChildren(s *scope, p access.Permission, job fsm.JobRef, selects selector) error {
	if s.cancels == nil || s.principal.Allows(p, job.Tenant, access.All) {
		return nil
	}
	search := query.ParentSearch{
		Job: job,
		IsElsewhere: func(queue string) bool {
			if p == access.Write && job.JobID != "" { // the call is audited if a child needs more than a producer's grant
				return !s.principal.AllowsAsProducer(p, job.Tenant, queue)
			}
			return !s.principal.Allows(p, job.Tenant, queue)
		},
		Selects: func(r fsm.Reader, e *storagev1.Execution) bool { return s.cancels(r, e) && selects(r, e) },
	}
	return query.CheckParents(s.ctx, s.guard.state, search, func(parent query.Parent) error {
		return needChildQueues(s, p, job.Tenant, parent.Queues, parent.ID)
	})
}

// needChildQueues checks the queues of the descendants of parent. The error names no queue, because the caller may not read those jobs.
func needChildQueues(s *scope, p access.Permission, tenant string, queues []string, parent string) error {
	for _, queue := range queues {
		if !s.principal.Allows(p, tenant, queue) {
			return denied(s.principal, p, fmt.Sprintf(
				" for another queue of tenant %q, in which this call would cancel an unfinished child of %s", tenant, parent))
		}
		s.reach(tenant, queue)
	}
	return nil
}

// needChildrenOf is needChildren for one execution.
func needChildrenOf(s *scope, p access.Permission, id fsm.Identity) error {
	isNamed := func(_ fsm.Reader, e *storagev1.Execution) bool { return fsm.IdentityOf(e) == id }
	return needChildren(s, p, fsm.JobRef{Tenant: id.Tenant, JobID: id.JobID}, isNamed)
}
