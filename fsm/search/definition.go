package search

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// DeadOneShot returns the row of a one-shot job's execution if that is a dead letter. Below RedefineLevel it returns nil.
func DeadOneShot(r rows.Reader, level uint32, tenant, jobID string, j *storagev1.Job) (key []byte, e *storagev1.Execution) {
	if level >= bound.RedefineLevel && series.IsOneShot(j) && j.Template == nil {
		e, key = NewFinder(r, 0).Dead(new(keys.OneShotIdentity(tenant, jobID, j)))
	}
	return key, e
}

// CurrentTemplate returns a copy of the template that the dead letter e can adopt from its job j. It returns nil for a trigger of a
// one-shot job whose own execution, which has the template, is leased or gone.
func CurrentTemplate(r rows.Reader, e *storagev1.Execution, j *storagev1.Job) *storagev1.Template {
	if e.OneShot {
		return rows.JobTemplate(e).CloneVT()
	}
	t := TemplateOf(r, e.Tenant, e.JobId, j).CloneVT()
	switch {
	case t == nil:
		f, id := NewFinder(r, 0), keys.OneShotIdentity(e.Tenant, e.JobId, j)
		own, _ := f.InStream(&id, j.Queue, j.Priority, j.FairnessKey)
		for _, lookup := range [...]func(*keys.Identity) (*storagev1.Execution, []byte){f.Held, f.Retrying, f.Dead, f.Ended} {
			if own == nil {
				own, _ = lookup(&id)
			}
		}
		return rows.JobTemplate(own).CloneVT()
	case e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL: // it has a flow of its own
		t.Priority, t.FairnessKey = e.Template.GetPriority(), e.Template.GetFairnessKey()
	}
	return t
}
