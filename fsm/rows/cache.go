package rows

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CachedKinds are the kinds of rows worth caching after a write. Ready and leased rows
// are read again soon.
var CachedKinds = []byte{keys.KindReady, keys.KindLeased}

// ReadJobWithPhase is ReadJob for a caller that can guess the job's phase. A right guess saves a read.
func ReadJobWithPhase(r Reader, job keys.JobRef, phaseMS int64) *storagev1.Job {
	return JobWithPhase(r, keys.Job(job.Tenant, job.JobID), phaseMS)
}

// NewJobWork returns the work of a one-shot job that is about to be created for atMS. Its ready key lacks the incarnation.
func NewJobWork(c *storagev1.CreateJob, atMS int64) TimerWork {
	return ScheduledWork(keys.Identity{Tenant: c.Tenant, JobID: c.JobId, NominalMS: atMS}, 0, c.Template)
}
