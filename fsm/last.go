package fsm

import (
	"bytes"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxLastSeeks limits the seeks in the ready backlog when searching for a job's last
// run.
const maxLastSeeks = 1000

// LastRun returns the most recent scheduled execution of a job, in any state. view
// must come from GetJob. It returns nil if the job has never run, or if the execution
// is no longer retained, in which case removed is true. It costs one execution lookup,
// plus a few hundred seeks if the job's latest occurrences were skipped.
func LastRun(r Reader, view *JobView) (e *storagev1.Execution, removed bool) {
	j := view.Job
	if isOneShot(j) {
		if e = view.Execution; e != nil && e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING {
			return nil, false
		}
		return e, e == nil && view.State == storagev1.JobState_JOB_STATE_EXHAUSTED
	}
	if j.Runs == 0 {
		return nil, false
	}
	f := newFinder(r, 0)
	id := scheduledIdentity(view.Tenant, view.JobID, j, j.WatermarkMs)
	if e, _ = f.find(&id); e == nil {
		e = f.newest(&id, j)
	}
	return e, e == nil
}

// newest finds the execution of a job's schedule with the highest nominal instant before id's.
func (f *finder) newest(id *Identity, j *storagev1.Job) *storagev1.Execution {
	c := &occurrenceLister{finder: f, q: OccurrenceQuery{Tenant: id.Tenant, JobID: id.JobID}, j: j, limit: maxLastSeeks, seeks: maxLastSeeks}
	c.leased()
	for _, g := range slices.Backward(c.groups()) {
		// Only rows newer than those already found matter. Later buckets usually hold
		// newer rows.
		if g.char == charRange {
			continue
		}
		for _, item := range c.items {
			c.fromMS = max(c.fromMS, item.FromMS+1)
		}
		if key, value := f.newestOf(g.prefix, c.fromMS, id.NominalMS); key != nil {
			at := *id
			k := readPart(key[len(g.prefix):])
			at.NominalMS, at.Discriminator = k.time(), k.name()
			c.row(key, value, &at)
		}
	}
	c.ready()
	var last *storagev1.Execution
	for _, item := range c.items {
		if last == nil || item.FromMS > last.NominalMs {
			last = item.Execution
		}
	}
	return last
}

// newestOf returns the row with the latest time in [fromMS, toMS] among the keys that
// consist of prefix followed by a time, or nil. Rows can only be scanned forward, so
// it uses binary search.
func (f *finder) newestOf(prefix []byte, fromMS, toMS int64) (key, value []byte) {
	end := appendTime(bytes.Clone(prefix), toMS+1)
	for fromMS <= toMS {
		at := fromMS
		if key != nil {
			at += (toMS - fromMS) / 2
		}
		k, v := firstIn(f.r, appendTime(bytes.Clone(prefix), at), end)
		if k == nil {
			if toMS = at - 1; key == nil {
				break
			}
			continue
		}
		key, value = k, v
		order := readPart(k[len(prefix):])
		fromMS = order.time() + 1
	}
	return key, value
}
