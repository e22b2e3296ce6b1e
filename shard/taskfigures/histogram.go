package taskfigures

import (
	"math"
	"time"

	"github.com/DataDog/sketches-go/ddsketch"
	"github.com/DataDog/sketches-go/ddsketch/mapping"
	"github.com/DataDog/sketches-go/ddsketch/store"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// bins is the mapping of all stored sketches, so it must not change. Only an accuracy outside (0, 1) is an error.
var bins, _ = mapping.NewLogarithmicMapping(0.02)

// Histogram is a distribution of milliseconds. The zero value is empty.
type Histogram struct {
	sketch *ddsketch.DDSketch
	maxMS  int64
}

func (h *Histogram) writable() *ddsketch.DDSketch {
	if h.sketch == nil {
		h.sketch = ddsketch.NewDDSketch(bins, store.NewBufferedPaginatedStore(), store.NewDenseStore())
	}
	return h.sketch
}

func (h *Histogram) add(ms int64) {
	_ = h.writable().Add(float64(ms)) // every int64 is within its range
	h.maxMS = max(h.maxMS, ms)
}

func (h *Histogram) merge(other *Histogram) {
	if other.sketch != nil {
		_ = h.writable().MergeWith(other.sketch) // they have the same mapping
		h.maxMS = max(h.maxMS, other.maxMS)
	}
}

func (h *Histogram) mergeEncoded(encoded []byte, maxMS int64) error {
	h.maxMS = max(h.maxMS, maxMS)
	return h.writable().DecodeAndMergeWith(encoded)
}

func (h *Histogram) encode() (encoded []byte) {
	h.writable().Encode(&encoded, true)
	return encoded
}

// Each calls fn with the approximate value and the count of each bin that is not empty.
func (h *Histogram) Each(fn func(ms int64, count uint64)) {
	h.writable().ForEach(func(value, count float64) (stop bool) {
		fn(h.round(value), uint64(count))
		return false
	})
}

func (h *Histogram) round(value float64) int64 { return min(int64(math.Round(value)), h.maxMS) }

func (h *Histogram) count() float64 { return h.writable().GetCount() }

// quantile returns the smallest value that the fraction q of the values do not exceed, or 0 if there are none. The library would round the
// rank down, which makes the 95th percentile of two values the lower one.
func (h *Histogram) quantile(q float64) int64 {
	n := h.count()
	rank := math.Ceil(q * n)
	if rank >= n {
		return h.maxMS
	}
	value, _ := h.sketch.GetValueAtQuantile((rank - 0.5) / (n - 1)) // it is not empty
	return h.round(value)
}

func (h *Histogram) figures() *carillonv1.DurationFigures {
	if h.count() == 0 {
		return nil
	}
	return &carillonv1.DurationFigures{P50: durationOf(h.quantile(0.5)), P95: durationOf(h.quantile(0.95)), Max: durationOf(h.maxMS)}
}

func durationOf(ms int64) *durationpb.Duration {
	return &durationpb.Duration{Seconds: ms / 1000, Nanos: int32(ms % 1000 * int64(time.Millisecond))}
}
