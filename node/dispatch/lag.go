package dispatch

import "time"

// Behind returns the shards led here whose due timers have been waiting for the node for longer than limit, with the duration for each.
// A job that waits for a worker counts only for Config.Grace, plus the age of the shard's round in flight.
func (d *Dispatcher) Behind(limit time.Duration) map[uint32]time.Duration {
	nowMS := d.host.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.cfg.Clock()
	var behind map[uint32]time.Duration
	for _, sh := range d.shards.led {
		lag, most := sh.timers.Lag(nowMS, now), d.cfg.Grace
		if sh.round != nil {
			most += now.Sub(sh.round.began)
		}
		for b := range sh.timers.Backlogs(now) {
			lag = max(lag, min(b.Waited, most))
		}
		if sh.ready && lag > limit {
			if behind == nil {
				behind = map[uint32]time.Duration{}
			}
			behind[sh.id] = lag
		}
	}
	return behind
}
