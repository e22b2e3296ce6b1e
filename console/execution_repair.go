package console

import (
	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	currentDefinitionField = "use_current_definition"
	detachField            = "detach"
	// repairedField has the id of the dead letter that the job editor returns to.
	repairedField = "execution"
)

// repairView is the part of a dead letter's page that corrects the job and requeues with it.
type repairView struct {
	// EditAddress is empty if the visitor may not edit the job.
	EditAddress string
	JobVersion  uint64
	// AlwaysAdopts is set for the execution of a one-shot job.
	AlwaysAdopts bool
	// Repeatable names the steps that have run.
	Repeatable []string
	// Compensation names one of them that may have undone the work of others, because it runs after failures too.
	Compensation string
	// MayNeedKeeping is set if the requeue may have to name the steps that it keeps.
	MayNeedKeeping bool
}

// loadRepair returns nil if the job is gone or cannot be read. graph is nil unless e is a workflow run.
func loadRepair(r *request, e *v1.Execution, graph *stepGraph) *repairView {
	res, err := callRedacted(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Tenant: e.Tenant, Id: e.JobId})
	job := res.GetJob()
	if err != nil || job == nil || job.Incarnation != e.Incarnation || job.State == v1.JobState_JOB_STATE_DELETED {
		return nil
	}
	repair := &repairView{JobVersion: job.Version, AlwaysAdopts: job.Schedule.GetAt() != nil && e.Kind == v1.ExecutionKind_EXECUTION_KIND_SCHEDULE}
	if r.can(access.Write, e.Tenant, job.Queue) {
		repair.EditAddress = r.link("job-edit", "id", e.JobId, repairedField, e.Id)
	}
	if graph == nil {
		return repair
	}
	if repair.EditAddress != "" {
		repair.EditAddress += "#field-steps"
	}
	for _, step := range graph.Nodes {
		if step.Items == 0 {
			continue
		}
		repair.Repeatable = append(repair.Repeatable, step.Name)
		if step.When > v1.StepCondition_STEP_CONDITION_SUCCEEDED {
			repair.Compensation = step.Name
		}
	}
	repair.MayNeedKeeping = repair.Compensation != "" || job.Version != e.JobVersion
	return repair
}

// editorExit returns the page that the editor of a job leads back to.
func (r *request) editorExit(jobID string) string {
	if id := r.value(repairedField); id != "" {
		return r.link("execution", "id", id)
	}
	return r.link("job", "id", jobID)
}
