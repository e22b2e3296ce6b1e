package bench

import (
	"errors"
	"math"
	"os"
	"runtime"
	"testing"
	"time"
)

// The claims of the workers that filled the caches are still there, and take nothing of the backlog.
func TestBacklog(t *testing.T) {
	results, err := measureFake(t, faults{ignoreCancel: true}, Config{Workload: "backlog", N: 5000, For: 50 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	part, whole := &results[0], &results[1]
	if part.N != 500 || whole.N != 5000 || part.ClaimMS == nil || part.MemoryGrowth != nil {
		t.Errorf("%+v, %+v", part, whole)
	}
	if *whole.MemoryGrowth != 1 || *whole.ClaimGrowth <= 0 || *whole.JobsPerSecond <= 0 {
		t.Errorf("%+v", whole)
	}
}

func TestBacklogMissesWhatIsLost(t *testing.T) {
	f := faults{forget: one(3000)}
	results, err := measureFake(t, f, Config{Workload: "backlog", N: 5000, For: 50 * time.Millisecond})
	if !errors.Is(err, ErrViolated) || len(results) != 2 || results[1].Lost != 1 {
		t.Errorf("%v, %+v", err, results)
	}
}

func TestBacklogHasThePeakOfItsOwnServer(t *testing.T) {
	t.Parallel()
	results, err := measure(t, Config{Workload: "backlog", Binary: os.Args[0], N: 5000, For: 50 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	part, whole := &results[0], &results[1]
	if runtime.GOOS != "linux" { // the peak is read from /proc
		if whole.ServerPeakRSSMB != nil || whole.PeakMemoryGrowth != nil {
			t.Errorf("%+v", whole)
		}
		return
	}
	if want := value(whole.ServerPeakRSSMB) / value(part.ServerPeakRSSMB); !(math.Abs(value(whole.PeakMemoryGrowth)-want) < 0.01) {
		t.Errorf("%+v, %+v", part, whole)
	}
}
