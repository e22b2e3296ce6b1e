package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/runs"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	"github.com/carillon-scheduler/carillon/fsm/internal/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CurrentDefinition returns the template that the dead letter e would adopt from its job, or nil if there is none. outdated lists the
// settings that e lacks until then.
func CurrentDefinition(r Reader, e *storagev1.Execution) (t *storagev1.Template, outdated []string) {
	j := rows.ReadJob(r, e.Tenant, e.JobId)
	if j.GetIncarnation() != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return nil, nil
	}
	t = search.CurrentTemplate(r, e, j)
	return t, spec.OutdatedFields(e, t, j.Version)
}

// AddRequeueNotes adds notes to sum, which may be nil, and returns it. The sum has one note of each kind, with the first one's detail.
func AddRequeueNotes(sum *storagev1.RequeueNotes, notes ...*storagev1.RequeueNote) *storagev1.RequeueNotes {
	return rows.AddNotes(sum, notes...)
}

// UnusableSource returns the name of the step whose result kept a step from starting, or "".
func UnusableSource(p *storagev1.StepProgress) string { return runs.UnusableSource(p) }

// Compensation is a step of a dead run that may have undone the work of others.
type Compensation = runs.Compensation

// FindCompensation returns what keeps a requeue that repeats some steps, and names none to keep, from resuming a dead run, or nil.
func FindCompensation(t *storagev1.Template, progress []*storagev1.StepProgress, repeat []string) *Compensation {
	return runs.FindCompensation(t, progress, repeat)
}
