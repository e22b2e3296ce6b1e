package txn

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// IndexJob updates the index of recurring jobs for a job that has been created, deleted or undeleted. An update needs no call,
// because it cannot turn a one-shot job into a recurring one, or the reverse.
func (tx *Tx) IndexJob(key []byte, j *storagev1.Job) {
	switch {
	case tx.Meta.Level < bound.RecurringIndexLevel || series.IsOneShot(j):
	case j.State == storagev1.JobState_JOB_STATE_DELETED:
		tx.Delete(keys.Recurring(key))
	default:
		tx.Set(keys.Recurring(key), []byte{})
	}
}

// IndexOlderJobs continues to index the jobs of earlier levels. It reads up to limit of them, and reports whether more remain.
func (tx *Tx) IndexOlderJobs(limit int) (more bool) {
	if !rows.IsIndexingRecurring(tx.Meta) {
		return false
	}
	start := tx.Meta.RecurringIndexCursor
	if len(start) == 0 {
		start = []byte{keys.KindJob}
	}
	var entries [][]byte
	var next []byte
	size := 0
	tx.Scan(start, []byte{keys.KindJob + 1}, func(key, value []byte) bool {
		if limit <= 0 || size >= bound.MaxPageBytes {
			next = bytes.Clone(key)
			return false
		}
		if rows.BelongsInRecurringIndex(value) {
			entries = append(entries, keys.Recurring(key))
		}
		limit, size = limit-1, size+len(value)
		return true
	})
	for _, key := range entries {
		tx.Set(key, []byte{})
	}
	tx.Meta.RecurringIndexCursor, tx.Meta.RecurringIndexed = next, next == nil
	return next != nil
}
