package settings

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/permits"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// ParseConcurrency validates a concurrency limit. 0 means no limit.
func ParseConcurrency(v *validate.Violations, field string, n uint32) uint32 {
	if n > limits.MaxConcurrency {
		v.Add(field, "is %d; it must be 1 to %d, or 0 for no limit", n, limits.MaxConcurrency)
	}
	return n
}

// ParseRate validates and translates a rate limit. nil means no limit.
func ParseRate(v *validate.Violations, field string, r *carillonv1.Rate) *storagev1.Rate {
	if r == nil {
		return nil
	}
	if r.Starts < 1 || r.Starts > permits.MaxRateStarts {
		v.Add(field+".starts", "is %d; it must be 1 to %d", r.Starts, permits.MaxRateStarts)
	}
	return &storagev1.Rate{
		Starts: r.Starts, PerMs: v.Duration(field+".per", r.Per, time.Second, time.Millisecond, permits.MaxRatePerMS*time.Millisecond),
	}
}

func RateOf(r *storagev1.Rate) *carillonv1.Rate {
	if r == nil {
		return nil
	}
	return &carillonv1.Rate{Starts: r.Starts, Per: durationpb.New(time.Duration(r.PerMs) * time.Millisecond)}
}

// LimitsOrNil returns nil if l sets no limit, and l otherwise.
func LimitsOrNil(l *storagev1.Limits) *storagev1.Limits {
	if l.Concurrency == 0 && l.Rate == nil && l.KeyConcurrency == 0 && l.KeyRate == nil {
		return nil
	}
	return l
}

// WithGeneration sets the generation (the Era field) of limits that replace old. It increases whenever the limits change,
// which invalidates the permits granted under the old ones.
func WithGeneration(l, old *storagev1.Limits, nowMS int64) *storagev1.Limits {
	if l == nil {
		return nil
	}
	l.Era = old.GetEra()
	if l.Era == 0 || !proto.Equal(l, old) {
		l.Era = max(old.GetEra()+1, uint64(max(nowMS, 1)))
	}
	return l
}

// SameLimits compares limits, ignoring their generation.
func SameLimits(a, b *storagev1.Limits) bool {
	a, b = a.CloneVT(), b.CloneVT()
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	a.Era, b.Era = 0, 0
	return proto.Equal(a, b)
}
