package store

import "time"

const (
	// yieldSleep is how long a yielding compaction sleeps after each buffer, which
	// takes some milliseconds to fill.
	yieldSleep = 20 * time.Millisecond
	// l0Yield is the number of sublevels from which compactions stop yielding. At 8, a
	// fully loaded node fell behind.
	l0Yield = 6
	// yieldFor is how long one call of Yield lasts.
	yieldFor = 500 * time.Millisecond
)

// Yield slows compactions for half a second to leave the CPUs to other work, unless
// they are behind. Flushes are not affected. It is safe for concurrent use.
func (p *Pebble) Yield() {
	if !p.gate.enter() {
		return
	}
	defer p.gate.leave()
	if p.db.Metrics().Levels[0].Sublevels < l0Yield {
		until := time.Now().Add(yieldFor)
		p.yieldUntil.Store(&until)
	}
}

// rest pauses a compaction while Yield is in effect.
func (p *Pebble) rest() {
	if until := p.yieldUntil.Load(); until != nil && time.Now().Before(*until) {
		p.yieldSleeps.Add(1)
		time.Sleep(yieldSleep)
	}
}
