package series

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// MaxFormerOffsets is how many replaced jitter offsets a job remembers. An execution that has been ready during more changes of its
// job's jitter still runs, but is not found by its id until then.
const MaxFormerOffsets = 8

// FormerOffsets returns the jitter offsets to remember when the schedule next replaces j's.
func FormerOffsets(j *storagev1.Job, next *storagev1.Schedule) []int64 {
	former := slices.DeleteFunc(slices.Clone(Offsets(j)), func(ms int64) bool { return ms == next.GetOffsetMs() })
	return former[:min(len(former), MaxFormerOffsets)]
}

// Offsets returns the jitter offsets other than 0 that the ready keys of j's executions may hold, the likeliest first. j may be nil.
func Offsets(j *storagev1.Job) []int64 {
	if current := j.GetSchedule().GetOffsetMs(); keys.FitsReadyKey(current) {
		return append([]int64{current}, j.FormerOffsetsMs...)
	}
	return j.GetFormerOffsetsMs()
}
