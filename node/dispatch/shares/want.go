package shares

import (
	"math"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Want is the demand of one shard led here for one limit.
type Want struct {
	Shard uint32
	Of    storagev1.LimitOf
	Name  string
	// Era is the generation of the limit's settings.
	Era uint64
	// Concurrency is the total that the shard could use, including the Running executions.
	Concurrency, Running uint32
	// Parts means that the shard could use a share of the rate.
	Parts bool
	// OldestMS is the nominal time of the next execution, adjusted for passed-over shards so that leaders alternate. It
	// is math.MaxInt64 if nothing is waiting.
	OldestMS int64
	// PassedOver means that the shard's work is next in fair order but other shards have the permits.
	PassedOver bool
	// OwedConcurrency and OwedParts mean that a class in this shard has a deficit, so the shard should get concurrency
	// or rate before the other shards led here. For a queue's limit, such a shard is also PassedOver.
	OwedConcurrency, OwedParts bool
}

// Want returns the shard's demand for one of its limits, given the number of waiting executions and the nominal time of the next.
func (sh *Shard) Want(id uint32, n Name, waiting, oldestMS int64) Want {
	l := sh.Limits(n)
	w := Want{Shard: id, Of: n.Of, Name: n.Name, Era: l.Era, OldestMS: oldestMS, Parts: waiting > 0}
	if n.Of == storagev1.LimitOf_LIMIT_OF_TENANT {
		// Count only from the shard's last use of the rate. An old backlog in a slow or limited queue must not keep it from other work.
		w.OldestMS = max(oldestMS, sh.permits[n].GetBucket().GetAtMs())
		return w
	}
	w.Parts, w.Running = w.Parts && l.Rate != nil, uint32(sh.running.limits[n])
	w.Concurrency = uint32(min(int64(l.Concurrency), int64(w.Running)+waiting))
	return w
}

// TimeSlice is the period during which a leader that has started picking keeps its position among the leaders that
// compete for permits. Permits can then move between its shards without being lost to another leader at the first move.
// The zero value is ready to use.
type TimeSlice struct {
	// picks is the queue's pick count at the last call to LastEnd.
	picks uint64
	// beganMS is 0 between time slices.
	beganMS, endedMS int64
}

// LastEnd updates the time slice from the queue's current pick count and returns when the last one ended.
func (s *TimeSlice) LastEnd(picks uint64, nowMS int64) int64 {
	switch {
	case s.beganMS == 0 && picks != s.picks:
		s.beganMS = nowMS
	case s.beganMS != 0 && nowMS-s.beganMS >= timing.TimeSliceMS:
		s.beganMS, s.endedMS = 0, s.beganMS+timing.TimeSliceMS
	}
	s.picks = picks
	return s.endedMS
}

// AdjustAges makes leaders alternate. The coordinator serves the oldest want first, so passed-over shards report that
// they have waited only since this leader's last time slice, plus one time slice for each step of the next priority.
// Their order among themselves is preserved.
func AdjustAges(wants []Want, sliceEndMS int64, priority int) {
	oldestMS, firstMS := int64(math.MaxInt64), int64(math.MaxInt64)
	for _, w := range wants {
		oldestMS = min(oldestMS, w.OldestMS)
		if w.PassedOver {
			firstMS = min(firstMS, w.OldestMS)
		}
	}
	for i, w := range wants {
		if w.PassedOver {
			wants[i].OldestMS = max(oldestMS, sliceEndMS) - int64(priority)*timing.TimeSliceMS + w.OldestMS - firstMS
		}
	}
}
