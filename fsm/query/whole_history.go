package query

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// ReadHistory returns a page of up to limit items of a job's history, of all its incarnations that are still kept.
func ReadHistory(r rows.Reader, tenant, jobID string, cursor []byte, limit int) *History {
	return ReadSelectedHistory(r, keys.JobRef{Tenant: tenant, JobID: jobID}, nil, false, cursor, limit)
}
