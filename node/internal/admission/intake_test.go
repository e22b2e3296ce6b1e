package admission

import (
	"math"
	"testing"
	"time"
)

func TestOnlyAnOverrunNodeBoundsItsIntake(t *testing.T) {
	var overrun, isBusy bool
	var leases uint64
	now := time.Now()
	in := &intake{overrun: func() (bool, uint64) { return overrun, leases }, setBusy: func(busy bool) { isBusy = busy }}
	for _, step := range []struct {
		name    string
		overrun bool
		busy    float64
		granted uint64
		want    int
	}{
		{"workers are many, and still what is scarce", true, 0.4, 9000, math.MaxInt},
		{"new work is all that there is", false, 1, 9000, math.MaxInt},
		{"overrun", true, 0.9, 5000, 5000 * bytesPerLease},
		{"the bound lets the loop rest", true, 0.4, 5000, 5000 * bytesPerLease},
		{"overrun, and little is handed out", true, 0.9, 1, minBudget},
		{"caught up", false, 0.9, 5000, math.MaxInt},
	} {
		overrun, leases = step.overrun, leases+step.granted
		if got := in.budget(now, step.busy); got != step.want {
			t.Errorf("%s: budget of %d bytes, want %d", step.name, got, step.want)
		}
	}
	if !isBusy {
		t.Error("the dispatcher is not told that the loop is busy")
	}
	overrun = true
	if got := in.budget(now.Add(busyFor), 0.4); got != math.MaxInt || isBusy {
		t.Errorf("budget of %d bytes, busy %t, though the loop has long not been busy", got, isBusy)
	}
}
