package replica

import (
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
)

func TestPressureSamplesAlignWithoutAVeryShortInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		samples := make(chan time.Time, 100)
		rig := startHost(t, 1, func(c *HostConfig) {
			c.Room = func(float64) int {
				samples <- time.Now()
				return math.MaxInt
			}
		})
		time.Sleep(time.Minute)
		for len(samples) > 0 {
			<-samples
		}
		began := time.Now()
		time.Sleep(240 * time.Millisecond)
		var got []int64
		for range 3 {
			rig.host.Propose(1, request("write"), func(result.Result, error) {})
			got = append(got, (<-samples).Sub(began).Milliseconds())
		}
		if want := []int64{240, 500, 750}; !slices.Equal(got, want) {
			t.Errorf("sampled after %v ms, want %v", got, want)
		}
		if err := rig.stopped(); err != nil {
			t.Error(err)
		}
	})
}
