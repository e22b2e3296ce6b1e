package spec

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const epochMS = 1_767_225_600_000

// TestRetryDelay pins the growth, the cap and the jitter of retries.
func TestRetryDelay(t *testing.T) {
	id := &keys.Identity{Tenant: "t", JobID: "j", Incarnation: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMS: epochMS, Discriminator: ""}
	for _, c := range []struct {
		first, limit   int64
		factor, jitter uint32
		want           []int64
	}{
		{1000, 60_000, 2000, 0, []int64{1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000}},
		{1000, 60_000, 1500, 0, []int64{1000, 1500, 2250, 3375}},
		{1000, 0, 1000, 0, []int64{1000, 1000, 1000}},
		{0, 60_000, 2000, 500, []int64{0, 0, 0}},
		{90_000, 60_000, 2000, 0, []int64{60_000}},
		{10_000, 60_000, 2000, 100, []int64{9647, 21_347, 43_311}},
		{10_000, 60_000, 0, 1000, []int64{10_952, 14_369, 8754}},
	} {
		p := &storagev1.RetryPolicy{FirstDelayMs: c.first, MaxDelayMs: c.limit, FactorThousandths: c.factor, JitterThousandths: c.jitter}
		for i, want := range c.want {
			n := uint32(i + 1)
			if got := delay(p, id, n, n); got != want {
				t.Errorf("%v: delay before attempt %d is %d, want %d", p, n+1, got, want)
			}
		}
	}
	if got := delay(&storagev1.RetryPolicy{FirstDelayMs: 1000, FactorThousandths: 2000}, id, 1<<31, 1<<31); got != bound.MaxRetryMS {
		t.Errorf("delay without a cap is %d", got)
	}
}
