package guard

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// Ending an execution cancels its unfinished children, and theirs. That needs the same grants as cancelling them directly.

// selector reports whether a call applies to an execution.
type selector func(rows.Reader, *storagev1.Execution) bool

func anyExecution(rows.Reader, *storagev1.Execution) bool { return true }

func isWorkflowRun(_ rows.Reader, e *storagev1.Execution) bool { return len(e.Template.GetSteps()) > 0 }

// needChildren checks the queues of the descendants that the call would cancel. It searches the executions of one job or, if job has no
// id, of the whole tenant.
func needChildren(s *scope, p access.Permission, job keys.JobRef, selects selector) error {
	if s.cancels == nil || s.principal.Allows(p, job.Tenant, access.All) {
		return nil
	}
	search := reads.ParentSearch{
		Job: job,
		IsElsewhere: func(queue string) bool {
			if p == access.Write && job.JobID != "" { // the call is audited if a child needs more than a producer's grant
				return !s.principal.AllowsAsProducer(p, job.Tenant, queue)
			}
			return !s.principal.Allows(p, job.Tenant, queue)
		},
		Selects: func(r rows.Reader, e *storagev1.Execution) bool { return s.cancels(r, e) && selects(r, e) },
	}
	return reads.CheckParents(s.ctx, s.guard.state, search, func(parent reads.Parent) error {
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
func needChildrenOf(s *scope, p access.Permission, id keys.Identity) error {
	isNamed := func(_ rows.Reader, e *storagev1.Execution) bool { return keys.IdentityOf(e) == id }
	return needChildren(s, p, keys.JobRef{Tenant: id.Tenant, JobID: id.JobID}, isNamed)
}
