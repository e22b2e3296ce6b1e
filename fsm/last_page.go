package fsm

import (
	"bytes"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// LastRuns calls fn with the result of LastRun for each job of a page from ListJobs.
// It stops between two jobs once it has made budget reads, and returns the number of
// jobs that it has covered, which is at least one. In addition, it scans the leases at
// most once.
func LastRuns(r Reader, views []JobView, budget int, fn func(i int, last *storagev1.Execution, removed bool)) int {
	page := &lastRunReader{shard: r}
	for i, view := range views {
		if page.reads >= max(budget, 1) {
			return i
		}
		if view.State == storagev1.JobState_JOB_STATE_DELETED {
			fn(i, nil, false)
			continue
		}
		page.job = JobRef{view.Tenant, view.JobID}
		if j := view.Job; isOneShot(j) && j.Template == nil { // it has fired, and ListJobs has not looked for its execution
			id := oneShotIdentity(view.Tenant, view.JobID, j)
			view.Execution, _ = newFinder(page, 0).find(&id)
		}
		last, removed := LastRun(page, &view)
		fn(i, last, removed)
	}
	return len(views)
}

// lastRunReader is the Reader for looking up one job's executions after another's. It
// counts the reads. Leases are not indexed by job, so each lookup would scan them all;
// this reader indexes them once and shows only those of the current job.
type lastRunReader struct {
	shard Reader
	job   JobRef
	reads int
	// leases maps the tenant's job ids to the keys of their leases. It is nil until it
	// is needed.
	leases map[string][][]byte
}

func (r *lastRunReader) Get(key []byte) ([]byte, bool) {
	r.reads++
	return r.shard.Get(key)
}

func (r *lastRunReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.reads++
	if !bytes.Equal(start, []byte{KindLeased}) || !bytes.Equal(end, []byte{KindLeased + 1}) {
		r.shard.Scan(start, end, func(key, value []byte) bool {
			r.reads++
			return fn(key, value)
		})
		return
	}
	if r.leases == nil {
		r.indexLeases()
	}
	for _, key := range r.leases[r.job.JobID] {
		if value, ok := r.Get(key); ok && !fn(key, value) {
			return
		}
	}
}

func (r *lastRunReader) indexLeases() {
	r.leases = map[string][][]byte{}
	scanKind(r.shard, KindLeased, func(key, value []byte) bool {
		tenant, jobID := jobOfLease(key, value)
		if string(tenant) == r.job.Tenant {
			r.leases[string(jobID)] = append(r.leases[string(jobID)], bytes.Clone(key))
		}
		return true
	})
}
