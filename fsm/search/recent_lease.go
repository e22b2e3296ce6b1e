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

func (f *Finder) recentLease(id *keys.Identity) (found *storagev1.Execution, at []byte) {
	ScanRecentLeases(f.Rows, func(key, value []byte) bool {
		if _, jobID := rows.JobOfLease(key, value); string(jobID) == id.JobID {
			if e := rows.DecodeExecution(key, bytes.Clone(value)); keys.IdentityOf(e) == *id {
				found, at = e, bytes.Clone(key)
			}
		}
		return found == nil
	})
	return found, at
}

// ScanRecentLeases calls fn for the row of each lease until it returns false. It scans growing windows of fencing numbers, newest first,
// until it has seen as many leases as the shard has. A scan from the oldest would step over the tombstone of every lease that has ended
// since the last compaction.
func ScanRecentLeases(r rows.Reader, fn func(key, value []byte) bool) {
	meta := rows.ReadMeta(r)
	left, end := meta.Leased, []byte{keys.KindLeased + 1}
	for _, age := range [...]uint64{16, 128, 1024, 8192, math.MaxUint64} {
		if left == 0 {
			return
		}
		start := keys.Leased(meta.Fencing - min(age, meta.Fencing))
		r.Scan(start, end, func(key, value []byte) bool {
			if left--; !fn(key, value) {
				left = 0
			}
			return left > 0
		})
		if end = start; age >= meta.Fencing {
			return
		}
	}
}
