package rows

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// GraceStartMS returns the time from which the worker of a lease has had the chance to call, given when the shard last resumed service.
// For a lease in its grace period, that is the start of the period, moved forward by the downtime since then.
func GraceStartMS(meta *storagev1.Meta, e *storagev1.Execution, resumedMS int64) int64 {
	if e.GraceStartMs != 0 {
		return e.GraceStartMs + meta.DowntimeMs
	}
	return resumedMS
}
