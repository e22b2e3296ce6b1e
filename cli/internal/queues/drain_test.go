package queues

import (
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestWhatIsLeftIsSaid(t *testing.T) {
	for recurring, want := range map[uint64]string{
		0: "0 ready, 0 running, 0 waiting",
		1: "0 ready, 0 running, 0 waiting, 1 recurring job still active",
		2: "0 ready, 0 running, 0 waiting, 2 recurring jobs still active",
	} {
		left := &carillonv1.QueueLeft{RecurringJobs: recurring}
		if got := leftText(&carillonv1.QueueBacklog{Left: left}); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
