package node

import (
	"context"
	"os"
	"runtime/debug"
	rtmetrics "runtime/metrics"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/store"
)

// Most of a node's memory belongs to Pebble, and with cgo it is outside the Go heap. With a small heap and the default GOGC a busy node
// would collect garbage many times a second. The heap is therefore allowed to grow by the amount allocated in collectEvery, up to
// maxGarbageBytes, if that is more than the default allows. An idle node and a node with a large heap keep the default.
const (
	collectEvery     = time.Second
	maxGarbageBytes  = 96 << 20
	defaultGCPercent = 100
)

// An idle node allocates too little to trigger a collection, and would keep its garbage for minutes. A node counts as idle after
// idleSamples consecutive samples in which it allocated less than idleBytes. Memory is then returned to the operating system, provided
// that at least workBytes were allocated since the previous release.
const (
	idleSamples = 2
	idleBytes   = 4 << 20
	workBytes   = 256 << 20
)

// PaceCollector tunes the garbage collector of the whole process, and returns memory to the operating system when the node becomes
// idle. It runs until ctx ends or stop is called, and does nothing if GOGC is set in the environment. Call it only in a process that
// runs a node and nothing else.
func PaceCollector(ctx context.Context) (stop func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var pacer sync.WaitGroup
	pacer.Go(func() { paceCollector(ctx) })
	return func() {
		cancel()
		pacer.Wait()
	}
}

func paceCollector(ctx context.Context) {
	defer debug.SetGCPercent(defaultGCPercent)
	percent := defaultGCPercent
	var detector idleDetector
	_, before := heapBytes()
	for loop.NextTick(ctx, collectEvery) {
		live, allocated := heapBytes()
		if want := gcPercent(live, allocated-before); want != percent { // SetGCPercent stops the world
			percent = want
			debug.SetGCPercent(percent)
		}
		if detector.shouldRelease(allocated - before) {
			debug.FreeOSMemory()
			store.ReleaseMemory()
		}
		before = allocated
	}
}

// idleDetector detects the end of a busy period from samples of the allocation rate.
type idleDetector struct {
	// sinceRelease is the number of bytes allocated since memory was last released.
	sinceRelease uint64
	// quietSamples counts consecutive samples below idleBytes.
	quietSamples int
}

// shouldRelease records the bytes allocated since the previous sample, and reports whether memory should be released now.
func (d *idleDetector) shouldRelease(allocated uint64) bool {
	d.sinceRelease += allocated
	if d.quietSamples++; allocated >= idleBytes {
		d.quietSamples = 0
	}
	if d.quietSamples < idleSamples || d.sinceRelease < workBytes {
		return false
	}
	d.sinceRelease = 0
	return true
}

// heapBytes returns the size of the live heap at the last collection, and the total ever allocated.
func heapBytes() (live, allocated uint64) {
	samples := []rtmetrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	rtmetrics.Read(samples)
	return samples[0].Value.Uint64(), samples[1].Value.Uint64()
}

// gcPercent returns the GOGC value for a heap of live bytes in a process that allocated the given bytes in the last collectEvery.
// The result is capped, because the live heap may grow a lot before the next sample.
func gcPercent(live, allocated uint64) int {
	percent := 100 * min(allocated, maxGarbageBytes) / max(live, 1)
	return int(min(max(percent, defaultGCPercent), 4*defaultGCPercent))
}
