package gateway

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/shard"
)

func TestARequestWhoseAttemptsAreSlowIsRepeatedOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handovers
		attempts := 0
		_ = h.call(t.Context(), 1, func() (final bool, err error) {
			attempts++
			time.Sleep(outageMemory + time.Second)
			return attempts == 10, &shard.Unavailable{}
		})
		if attempts != 2 {
			t.Errorf("%d attempts", attempts)
		}
	})
}
