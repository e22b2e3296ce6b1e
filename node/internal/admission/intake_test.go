package admission

import (
	"math"
	"testing"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestOnlyNewWorkCanBeShed(t *testing.T) {
	create := func(priority uint32) *storagev1.Command {
		return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{
			{Template: &storagev1.Template{Priority: priority}},
		}}}
	}
	for _, tc := range []struct {
		name string
		cmd  *storagev1.Command
		want time.Duration
	}{
		{"least urgent", create(0), 100 * time.Millisecond},
		{"by default", create(5), 600 * time.Millisecond},
		{"most urgent", create(9), time.Second},
		{"trigger", &storagev1.Command{TriggerJob: &storagev1.TriggerJob{}}, 600 * time.Millisecond},
		{"claim", &storagev1.Command{Claim: &storagev1.Claim{}}, 0},
		{"completion", &storagev1.Command{Completions: &storagev1.Completions{}}, 0},
		{"firing", &storagev1.Command{Advance: &storagev1.Advance{}}, 0},
		{"pause", &storagev1.Command{UpdateJob: &storagev1.UpdateJob{}}, 0},
		{"delete", &storagev1.Command{DeleteJob: &storagev1.DeleteJob{}}, 0},
	} {
		if got := MaxQueueDelay(tc.cmd); got != tc.want {
			t.Errorf("%s: %v, must be %v", tc.name, got, tc.want)
		}
	}
}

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
