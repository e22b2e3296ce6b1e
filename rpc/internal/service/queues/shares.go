package queues

import (
	"cmp"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// parseShares validates and translates how a queue's priorities share its workers.
func parseShares(v *validate.Violations, field string, s *carillonv1.PriorityShares) *storagev1.PriorityShares {
	switch {
	case s == nil:
		return nil
	case s.Strict && len(s.Weights) > 0:
		v.Add(field+".weights", "must not be given with strict")
		return nil
	case s.Strict:
		if s.FloorPercent > limits.MaxFloorPercent {
			v.Add(field+".floor_percent", "must be 1 to %d, or 0 for the default of %d; got %d", limits.MaxFloorPercent, limits.DefaultFloorPercent, s.FloorPercent)
			return nil
		}
		return &storagev1.PriorityShares{Strict: true, FloorPercent: cmp.Or(s.FloorPercent, limits.DefaultFloorPercent)}
	case s.FloorPercent != 0:
		v.Add(field+".floor_percent", "can only be used with strict")
	case len(s.Weights) == 0:
		return nil
	case len(s.Weights) != limits.MaxPriority+1:
		v.Add(field+".weights", "must have %d entries, one for each priority from 0 to %d; got %d", limits.MaxPriority+1, limits.MaxPriority, len(s.Weights))
	}
	for i, w := range s.Weights {
		if w < 1 || w > limits.MaxShareWeight {
			v.Add(field+".weights", "must each be 1 to %d; the weight of priority %d is %d", limits.MaxShareWeight, i, w)
			break
		}
	}
	return &storagev1.PriorityShares{Weights: s.Weights}
}

func sharesOf(s *storagev1.PriorityShares) *carillonv1.PriorityShares {
	if s == nil {
		return nil
	}
	return &carillonv1.PriorityShares{Weights: s.Weights, Strict: s.Strict, FloorPercent: s.FloorPercent}
}
