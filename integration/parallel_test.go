package integration

import (
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// Tests with real processes mostly wait for elections and timers, so many can share a core. But even an idle cluster needs CPU for
// its heartbeats, and too many of them on a slow or busy machine lose their leaders. So beyond minParallel, a test starts only
// while the kernel's run queue is short.
const (
	minParallel = 6
	// maxParallel is the default of -parallel.
	maxParallel        = 16
	maxRunnablePerCore = 5
)

var (
	// admission lets one test at a time wait for capacity.
	admission    sync.Mutex
	runningTests atomic.Int64
)

// parallel replaces t.Parallel in a test that starts processes. A parent of parallel subtests calls t.Parallel itself.
func parallel(t *testing.T) {
	t.Helper()
	testtier.Slow(t)
	t.Parallel()
	admission.Lock()
	defer admission.Unlock()
	binary(t) // Tests that were admitted during the build would all start at once.
	for runningTests.Load() >= minParallel && isMachineBusy() {
	}
	runningTests.Add(1)
	t.Cleanup(func() { runningTests.Add(-1) })
}

// aloneAtFullSize is parallel for a test whose full size either needs an idle machine or would starve the other tests.
func aloneAtFullSize(t *testing.T) {
	t.Helper()
	if isSmall := testtier.Size(true, false); isSmall {
		parallel(t)
	}
}

// isMachineBusy samples the number of runnable threads for 150 ms. It returns true if that number is unknown.
func isMachineBusy() bool {
	const samples = 6
	total := 0
	for range samples {
		time.Sleep(25 * time.Millisecond)
		text, _ := os.ReadFile("/proc/loadavg") // An error leaves nothing to scan.
		var average float64
		var runnable int
		if _, err := fmt.Sscanf(string(text), "%f %f %f %d/", &average, &average, &average, &runnable); err != nil {
			return true
		}
		total += runnable
	}
	return total > samples*maxRunnablePerCore*runtime.GOMAXPROCS(0)
}
