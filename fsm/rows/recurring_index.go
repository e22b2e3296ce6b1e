package rows

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// From bound.RecurringIndexLevel, every recurring job that is not deleted has an empty row at keys.Recurring, so that a list
// need not read past the one-shot jobs. Housekeeping adds the jobs of earlier levels, and then sets Meta.RecurringIndexed.

// IsIndexingRecurring reports whether housekeeping has yet to complete the index.
func IsIndexingRecurring(m *storagev1.Meta) bool {
	return m.Level >= bound.RecurringIndexLevel && !m.RecurringIndexed
}

// BelongsInRecurringIndex reports whether a job's row needs an entry.
func BelongsInRecurringIndex(row []byte) bool {
	state, ok := JobStateIn(row)
	return ok && state != storagev1.JobState_JOB_STATE_DELETED && !IsOneShotRow(row)
}

// ScanIndexedJobs is r.Scan for a range of one tenant's jobs, but visits only those in the index.
func ScanIndexedJobs(r Reader, start, end []byte, visit func(key, value []byte) bool) {
	r.Scan(keys.Recurring(start), keys.Recurring(end), func(entry, _ []byte) bool {
		key := keys.JobOfRecurring(entry)
		value, ok := r.Get(key)
		return !ok || visit(key, value)
	})
}
