package cli

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

// Most of a node's memory is Pebble's, outside of Go's heap. The heap is small and a busy node goes through it many times a second,
// with a collection each time. So it may grow by what is allocated in collectEvery, up to maxGarbageBytes, where that is more than
// Go's default allows. An idle node and one with a large heap keep the default.
const (
	collectEvery     = time.Second
	maxGarbageBytes  = 96 << 20
	defaultGCPercent = 100
)

// paceCollector sets the pace of the process's garbage collector until stop is called, unless GOGC does.
func paceCollector(ctx context.Context) (stop func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	following.Go(func() { followAllocations(ctx) })
	return func() {
		cancel()
		following.Wait()
	}
}

func followAllocations(ctx context.Context) {
	defer debug.SetGCPercent(defaultGCPercent)
	ticker := time.NewTicker(collectEvery)
	defer ticker.Stop()
	percent := defaultGCPercent
	_, before := heapBytes()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		live, allocated := heapBytes()
		if want := gcPercent(live, allocated-before); want != percent { // to set it stops the world
			percent = want
			debug.SetGCPercent(percent)
		}
		before = allocated
	}
}

// heapBytes is what the last collection found alive, and what was ever allocated.
func heapBytes() (live, allocated uint64) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64(), samples[1].Value.Uint64()
}

// gcPercent is GOGC for a heap with so many live bytes, of which so many were allocated in collectEvery. It is bounded, as what is
// alive may be much more before the next look.
func gcPercent(live, allocated uint64) int {
	percent := 100 * min(allocated, maxGarbageBytes) / max(live, 1)
	return int(min(max(percent, defaultGCPercent), 4*defaultGCPercent))
}
