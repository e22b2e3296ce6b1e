package dispatch

import "time"

// Behind returns the shards led here that have had due timers for longer than limit without a break, and for how long. They need not
// be behind: what is due may be new all the time.
func (d *Dispatcher) Behind(limit time.Duration) map[uint32]time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.cfg.Clock()
	var behind map[uint32]time.Duration
	for _, sh := range d.shards.led {
		if sh.timers.total == 0 {
			continue
		}
		if age := now.Sub(sh.timers.since); age > limit {
			if behind == nil {
				behind = map[uint32]time.Duration{}
			}
			behind[sh.id] = age
		}
	}
	return behind
}
