package query

import (
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CurrentDefinition returns the template that the dead letter e would adopt from its job, or nil if there is none. outdated lists the
// settings that e lacks until then.
func CurrentDefinition(r rows.Reader, e *storagev1.Execution) (t *storagev1.Template, outdated []string) {
	j := rows.ReadJob(r, e.Tenant, e.JobId)
	if j.GetIncarnation() != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return nil, nil
	}
	t = search.CurrentTemplate(r, e, j)
	return t, spec.OutdatedFields(e, t, j.Version)
}
