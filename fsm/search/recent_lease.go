package search

import (
	"bytes"
	"math"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// FindRecent is Find without a budget, for queries. It is faster for an execution that has just started.
func FindRecent(r rows.Reader, id *keys.Identity) (*storagev1.Execution, []byte) {
	f := NewFinder(r, 0)
	return f.find(id, f.recentLease)
}

// recentLease searches growing windows of fencing numbers, newest first. A scan from the oldest would
// step over the tombstone of every lease that has ended since the last compaction.
func (f *Finder) recentLease(id *keys.Identity) (found *storagev1.Execution, at []byte) {
	latest, end := rows.ReadMeta(f.Rows).GetFencing(), []byte{keys.KindLeased + 1}
	for _, age := range [...]uint64{16, 128, 1024, 8192, math.MaxUint64} {
		start := keys.Leased(latest - min(age, latest))
		f.Rows.Scan(start, end, func(key, value []byte) bool {
			if _, jobID := rows.JobOfLease(key, value); string(jobID) == id.JobID {
				if e := rows.DecodeExecution(key, bytes.Clone(value)); keys.IdentityOf(e) == *id {
					found, at = e, bytes.Clone(key)
				}
			}
			return found == nil
		})
		if end = start; found != nil || age >= latest {
			break
		}
	}
	return found, at
}
