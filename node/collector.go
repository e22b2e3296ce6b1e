package node

import (
	"context"
	"os"
	"runtime/debug"
	rtmetrics "runtime/metrics"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/store"
)

// Most of a node's memory is Pebble's, outside of Go's heap. The heap is small and a busy node goes through it many times a second,
// with a collection each time. So it may grow by what is allocated in collectEvery, up to maxGarbageBytes, where that is more than
// Go's default allows. An idle node and one with a large heap keep the default.
const (
	collectEvery     = time.Second
	maxGarbageBytes  = 96 << 20
	defaultGCPercent = 100
)

// A node that has come to rest allocates too little for another collection, and would keep its garbage for minutes. It is at rest after
// restLooks looks in a row that found less than restBytes allocated; memory is given back then if workBytes were since the last time.
const (
	restLooks = 2
	restBytes = 4 << 20
	workBytes = 256 << 20
)

// PaceCollector sets the pace of the process's garbage collector, and gives memory back when work has ended, until stop is called.
// With GOGC in the environment it does neither. It is for a process that is a node and nothing else.
func PaceCollector(ctx context.Context) (stop func()) {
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
	var rest resting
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
		if rest.begins(allocated - before) {
			debug.FreeOSMemory()
			store.ReleaseMemory()
		}
		before = allocated
	}
}

// resting finds the ends of work.
type resting struct {
	worked uint64
	looks  int
}

// begins is told what was allocated since the last look, and says whether memory is to be given back now.
func (r *resting) begins(allocated uint64) bool {
	r.worked += allocated
	if r.looks++; allocated >= restBytes {
		r.looks = 0
	}
	if r.looks < restLooks || r.worked < workBytes {
		return false
	}
	r.worked = 0
	return true
}

// heapBytes is what the last collection found alive, and what was ever allocated.
func heapBytes() (live, allocated uint64) {
	samples := []rtmetrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	rtmetrics.Read(samples)
	return samples[0].Value.Uint64(), samples[1].Value.Uint64()
}

// gcPercent is GOGC for a heap with so many live bytes, of which so many were allocated in collectEvery. It is bounded, as what is
// alive may be much more before the next look.
func gcPercent(live, allocated uint64) int {
	percent := 100 * min(allocated, maxGarbageBytes) / max(live, 1)
	return int(min(max(percent, defaultGCPercent), 4*defaultGCPercent))
}
