package datadir

import (
	"context"
	"fmt"
	"log/slog"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// A StallDetector detects that the data directory's disk stalls, and raises the alarm "disk-stalled".
//
// Package node runs StallDetector.Run. StallDetector.StalledTime is safe for concurrent use.

const (
	probeEvery       = 2 * time.Second
	stallSampleEvery = 500 * time.Millisecond
	// A sample is bad if a write has been pending for overdueAfter.
	overdueAfter = time.Second
	// The alarm is raised when one write has been pending for longStall, or half of the samples in a window are bad. It ends when
	// none of them is, so that it outlasts the pauses between stalls.
	longStall = 5 * time.Second
	window    = 30 * time.Second

	longStallSamples = int((longStall-overdueAfter)/stallSampleEvery) + 1
	windowSamples    = int(window / stallSampleEvery)
)

// StallDetector watches the duration of writes to one disk. All exported fields are required.
type StallDetector struct {
	// Dir names the data directory in messages.
	Dir string
	// Probe makes a small synced write.
	Probe func() error
	// SyncAge returns how long the store's current sync has been pending, or 0.
	SyncAge func() time.Duration
	// Changed is called when the alarm is raised and when it ends. It must not block.
	Changed func(stalled bool)
	Alarms  *alarm.Board
	Logger  *slog.Logger

	// probeBegan is nil unless a probe is pending.
	probeBegan atomic.Pointer[time.Time]
	badSamples atomic.Int64

	// Only sample uses the remaining fields. history has a set bit for each bad sample of the window, and the newest is the lowest.
	history   uint64
	sampledAt time.Time
	stalled   bool
}

// Run probes and samples the disk until ctx ends and the pending probe has returned.
func (d *StallDetector) Run(ctx context.Context) error {
	var prober sync.WaitGroup
	defer prober.Wait()
	prober.Go(func() { d.runProbes(ctx) })
	for loop.NextTick(ctx, stallSampleEvery) {
		pending := d.SyncAge()
		if began := d.probeBegan.Load(); began != nil {
			pending = max(pending, time.Since(*began))
		}
		d.sample(time.Now(), pending)
	}
	return nil
}

// StalledTime returns the total time during which a write was overdue.
func (d *StallDetector) StalledTime() time.Duration {
	return time.Duration(d.badSamples.Load()) * stallSampleEvery
}

func (d *StallDetector) runProbes(ctx context.Context) {
	for running := true; running; running = loop.NextTick(ctx, probeEvery) {
		d.probeBegan.Store(new(time.Now()))
		err := d.Probe()
		d.probeBegan.Store(nil)
		if err != nil { // a full or failing disk is the store's to report
			d.Logger.Debug("cannot probe the disk", "error", err)
		}
	}
}

// sample records how long the oldest write has been pending. A late sample is never bad: the process was suspended or starved of
// CPU, and so was the writer.
func (d *StallDetector) sample(now time.Time, pending time.Duration) {
	isPunctual := now.Sub(d.sampledAt) < 2*stallSampleEvery
	d.sampledAt, d.history = now, d.history<<1&(1<<windowSamples-1)
	if isPunctual && pending >= overdueAfter {
		d.history |= 1
		d.badSamples.Add(1)
	}
	bad, badInARow := bits.OnesCount64(d.history), bits.TrailingZeros64(^d.history)
	stalled := badInARow >= longStallSamples || 2*bad >= windowSamples || d.stalled && bad > 0
	if stalled == d.stalled {
		return
	}
	d.stalled = stalled
	d.Changed(stalled) // first, because the alarm's log message may go to the same disk
	d.Alarms.Set("disk-stalled", stalled, fmt.Sprintf("writes to the disk of %s stall; the alarm ends after %v without a stall", d.Dir, window))
}
