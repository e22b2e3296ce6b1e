package query

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxLastSeeks limits the seeks in the ready backlog when searching for a job's last
// run.
const maxLastSeeks = 1000

// LastRun returns the most recent scheduled execution of a job, in any state. view
// must come from GetJob. It returns nil if the job has never run, or if the execution
// is no longer retained, in which case removed is true. It costs one execution lookup,
// plus a few hundred seeks if the job's latest occurrences were skipped.
func LastRun(r rows.Reader, view *JobView) (e *storagev1.Execution, removed bool) {
	j := view.Job
	if series.IsOneShot(j) {
		if e = view.Execution; e != nil && e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING {
			return nil, false
		}
		return e, e == nil && view.State == storagev1.JobState_JOB_STATE_EXHAUSTED
	}
	if j.Runs == 0 {
		return nil, false
	}
	f := search.NewFinder(r, 0)
	id := keys.ScheduledIdentity(view.Tenant, view.JobID, j, j.WatermarkMs)
	if e, _ = f.Find(&id); e == nil {
		e = newest(f, &id, j)
	}
	if e == nil || e.NominalMs < j.RemovedRuns.GetLastMs() { // an older dead letter can outlast a success
		return nil, true
	}
	return e, false
}

// maxSuccessRows limits how many runs that expired or were cancelled LastOutcomes reads to find a success.
const maxSuccessRows = 10_000

// LastOutcomes returns the nominal times of a recurring job's latest scheduled success and dead letter. Each is 0 if there is none,
// and the success also if it lies too far back.
func LastOutcomes(r rows.Reader, view *JobView) (successMS, failureMS int64) {
	j := view.Job
	if series.IsOneShot(j) || j.Runs == 0 {
		return 0, 0
	}
	successMS, failureMS = j.RemovedRuns.GetSuccessMs(), j.RemovedRuns.GetFailureMs()
	f, budget := search.NewFinder(r, 0), maxSuccessRows
	c := &occurrenceLister{Finder: f, q: OccurrenceQuery{Tenant: view.Tenant, JobID: view.JobID}, j: j}
	for _, g := range slices.Backward(c.groups()) {
		timeOf := func(key []byte) int64 {
			k := keys.ReadPart(key[len(g.prefix):])
			return k.Time()
		}
		switch {
		case g.prefix[0] == keys.KindDead:
			if key, _ := newestOf(f, g.prefix, failureMS+1, j.WatermarkMs); key != nil {
				failureMS = timeOf(key)
			}
		case g.prefix[0] == keys.KindEnded && g.char == keys.CharSchedule && budget > 0:
			key, _ := newestOf(f, g.prefix, successMS+1, j.WatermarkMs)
			if key == nil {
				continue
			}
			// Rows can only be scanned forward, so this goes back in windows of doubling length.
			for toMS, length := timeOf(key)+1, int64(1); toMS > successMS+1 && budget > 0; toMS, length = toMS-length, 2*length {
				from := keys.AppendTime(bytes.Clone(g.prefix), max(toMS-length, successMS+1))
				r.Scan(from, keys.AppendTime(bytes.Clone(g.prefix), toMS), func(key, value []byte) bool {
					id := keys.ScheduledIdentity(view.Tenant, view.JobID, j, timeOf(key))
					if rows.DecodeNamed(key, value, &id).State == storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
						successMS = id.NominalMS
					} else {
						budget--
					}
					return budget > 0
				})
			}
		}
	}
	if budget <= 0 {
		successMS = 0
	}
	return successMS, failureMS
}

// newest finds the execution of a job's schedule with the highest nominal instant before id's.
func newest(f *search.Finder, id *keys.Identity, j *storagev1.Job) *storagev1.Execution {
	c := &occurrenceLister{
		Finder: f, q: OccurrenceQuery{Tenant: id.Tenant, JobID: id.JobID}, j: j, limit: maxLastSeeks, seeks: maxLastSeeks, withTemplates: true,
	}
	c.leased()
	for _, g := range slices.Backward(c.groups()) {
		// Only rows newer than those already found matter. Later buckets usually hold
		// newer rows.
		if g.char == keys.CharRange {
			continue
		}
		for _, item := range c.items {
			c.fromMS = max(c.fromMS, item.FromMS+1)
		}
		if key, value := newestOf(f, g.prefix, c.fromMS, id.NominalMS); key != nil {
			at := *id
			k := keys.ReadPart(key[len(g.prefix):])
			at.NominalMS, at.Discriminator = k.Time(), k.Name()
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
func newestOf(f *search.Finder, prefix []byte, fromMS, toMS int64) (key, value []byte) {
	end := keys.AppendTime(bytes.Clone(prefix), toMS+1)
	for fromMS <= toMS {
		at := fromMS
		if key != nil {
			at += (toMS - fromMS) / 2
		}
		k, v := rows.First(f.Rows, keys.AppendTime(bytes.Clone(prefix), at), end)
		if k == nil {
			if toMS = at - 1; key == nil {
				break
			}
			continue
		}
		key, value = k, v
		order := keys.ReadPart(k[len(prefix):])
		fromMS = order.Time() + 1
	}
	return key, value
}

// LastRuns calls fn with the result of LastRun for each job of a page from ListJobs.
// It stops between two jobs once it has made budget reads, and returns the number of
// jobs that it has covered, which is at least one. In addition, it scans the leases at
// most once.
func LastRuns(r rows.Reader, views []JobView, budget int, fn func(i int, last *storagev1.Execution, removed bool)) int {
	page := &lastRunReader{shard: r}
	for i, view := range views {
		if page.reads >= max(budget, 1) {
			return i
		}
		if view.State == storagev1.JobState_JOB_STATE_DELETED {
			fn(i, nil, false)
			continue
		}
		page.job = keys.JobRef{Tenant: view.Tenant, JobID: view.JobID}
		if j := view.Job; series.IsOneShot(j) && j.Template == nil { // it has fired, and ListJobs has not looked for its execution
			id := keys.OneShotIdentity(view.Tenant, view.JobID, j)
			view.Execution, _ = search.NewFinder(page, 0).Find(&id)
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
	shard rows.Reader
	job   keys.JobRef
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
	if start[0] != keys.KindLeased {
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
		if bytes.Compare(key, start) < 0 || bytes.Compare(key, end) >= 0 {
			continue
		}
		if value, ok := r.Get(key); ok && !fn(key, value) {
			return
		}
	}
}

func (r *lastRunReader) indexLeases() {
	r.leases = map[string][][]byte{}
	search.ScanRecentLeases(r.shard, func(key, value []byte) bool {
		tenant, jobID := rows.JobOfLease(key, value)
		if string(tenant) == r.job.Tenant {
			r.leases[string(jobID)] = append(r.leases[string(jobID)], bytes.Clone(key))
		}
		return true
	})
}
