package store

import "time"

const (
	// yieldRest is how long a compaction that yields rests for each buffer, which takes it some milliseconds to fill.
	yieldRest = 20 * time.Millisecond
	// l0Yield is from how many sublevels on compactions do not yield. With 8 a node at its limit fell behind.
	l0Yield = 6
	// yieldFor is for how long Yield holds.
	yieldFor = 500 * time.Millisecond
)

// Yield has compactions leave the processors to others for half a second, unless they are behind. They go on slowly meanwhile;
// flushes go on as ever. It may be called on any goroutine.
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

// rest is where a compaction yields.
func (p *Pebble) rest() {
	if until := p.yieldUntil.Load(); until != nil && time.Now().Before(*until) {
		p.rests.Add(1)
		time.Sleep(yieldRest)
	}
}
