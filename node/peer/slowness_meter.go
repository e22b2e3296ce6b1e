package peer

import (
	"cmp"
	"slices"
	"time"
)

// The slowness files decide whether a node is so much slower than its peers that it should not lead, and who should take over.
//
// Each node measures only itself and sends the result with its heartbeats, so a slow link makes no node look slow. The verdicts only start
// raft's leadership transfers, and no safety property depends on them. docs/adr/0062-slow-leaders-hand-over.md has the reasons.
//
// Package node and the simulation call this code. It reads no clock, and its types are not safe for concurrent use.

const (
	// SlownessProbeInterval is how often a node probes itself.
	SlownessProbeInterval = 200 * time.Millisecond
	// window is how long a probe's result is kept.
	window = 3 * time.Second
	// maxSpan limits the time that one probe represents, so that a single pause does not make a node slow, however long it was.
	maxSpan = time.Second
	// A node judges itself by the delay that it had for more than half of the window, but reports the delay that it had for more than
	// a sixth. When all nodes slow down together, each therefore learns that of its peers before it concludes that of itself.
	sustainedFor = window / 2
	reportedFor  = window / 6
)

// SlownessProbe is one measurement of how long a node makes its work wait.
type SlownessProbe struct {
	// Wait is the time from when the probe was due until the replica loop responded to it.
	Wait time.Duration
	// CPU is the processor time that the process has used since the previous probe.
	CPU time.Duration
	// Sync is the longest time that a sync of the store has been pending since the previous probe.
	Sync time.Duration
}

// delay leaves out the time in which the process was working. A busy node is not slow: its successor would be just as busy.
func (p SlownessProbe) delay() time.Duration { return max(p.Wait-p.CPU, p.Sync, 0) }

// sample is the delay during the span that ended at end.
type sample struct {
	end         time.Time
	span, delay time.Duration
}

// meter holds the samples of the last window. The zero value is ready to use.
type meter struct {
	probed time.Time
	// samples are sorted by descending delay.
	samples []sample
}

func (m *meter) add(now time.Time, p SlownessProbe) {
	span := SlownessProbeInterval
	if !m.probed.IsZero() {
		span = min(now.Sub(m.probed), maxSpan)
	}
	m.probed = now
	m.samples = slices.DeleteFunc(m.samples, func(s sample) bool { return now.Sub(s.end) >= window })
	m.samples = append(m.samples, sample{end: now, span: span, delay: p.delay()})
	slices.SortFunc(m.samples, func(a, b sample) int { return cmp.Compare(b.delay, a.delay) })
}

// delayFor returns the highest delay that the node has had for longer than total.
func (m *meter) delayFor(total time.Duration) time.Duration {
	for _, s := range m.samples {
		total -= s.span
		if total < 0 {
			return s.delay
		}
	}
	return 0
}
