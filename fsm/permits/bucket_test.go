package permits

import (
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// What is left of a larger part of a rate is no more than the smaller one holds.
func TestABucketHoldsNoMoreThanItsPart(t *testing.T) {
	rate := &storagev1.Rate{Starts: 997, PerMs: 1000}
	of := RateParts(rate)
	for parts := uint32(1); parts < of; parts++ {
		p := PaceOf(rate, parts, of)
		for _, over := range []int64{1, p.inc - 1, p.inc, 10 * p.inc} {
			b := &storagev1.Bucket{AtMs: 1000, Level: p.most + over}
			for _, nowMS := range []int64{999, 1000, 1001, 5000} {
				if level := p.level(b, nowMS); level != p.most {
					t.Errorf("%d parts of %d, %d above the most: level is %d at %d, must be %d", parts, of, over, level, nowMS, p.most)
				}
			}
		}
	}
}
