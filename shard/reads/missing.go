package reads

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// MissingExecution wraps the refusal for an execution whose one-shot job explains why it does not exist.
type MissingExecution struct {
	error
	// Reason is for callers who may read the job's Tenant and Queue.
	Tenant, Queue, Reason string
}

func (m *MissingExecution) Unwrap() error { return m.error }

// noExecution returns the error for an execution that was not found.
func noExecution(r rows.Reader, id keys.Identity) error {
	err := refuse(result.NotFound, "no execution %q", id.String())
	job, _ := query.FindOneShot(r, id.Tenant, id.JobID)
	if job.Execution == nil || job.ID.Incarnation != id.Incarnation || id.Kind != storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
		return err
	}
	reason := "its job was paused before it was due; resume or delete the job"
	if job.ID != id {
		reason = fmt.Sprintf("its job was rescheduled, and the execution is now %q; a wait for the job itself follows such changes", job.ID.String())
	}
	return &MissingExecution{err, id.Tenant, job.Execution.Template.GetQueue(), reason}
}
