package series

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// MaxFormerOffsets is how many replaced jitter offsets a job remembers. An execution that has been ready during more changes of its
// job's jitter still runs, but is not found by its id until then.
const MaxFormerOffsets = 8

// RememberOffset records j's jitter offset, if a schedule that is about to replace j's has another.
func RememberOffset(j *storagev1.Job, next *storagev1.Schedule) {
	old := Offset(j)
	if old == next.GetOffsetMs() || !keys.FitsReadyKey(old) {
		return
	}
	others := slices.DeleteFunc(slices.Clone(j.FormerOffsetsMs), func(ms int64) bool { return ms == old || ms == next.GetOffsetMs() })
	j.FormerOffsetsMs = append([]int64{old}, others[:min(len(others), MaxFormerOffsets-1)]...)
}

// Offsets returns the jitter offsets other than 0 that the ready keys of j's executions may hold, the likeliest first. j may be nil.
func Offsets(j *storagev1.Job) []int64 {
	if current := j.GetSchedule().GetOffsetMs(); keys.FitsReadyKey(current) {
		return append([]int64{current}, j.FormerOffsetsMs...)
	}
	return j.GetFormerOffsetsMs()
}
