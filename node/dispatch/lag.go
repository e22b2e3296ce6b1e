package dispatch

import "time"

// Behind returns the shards led here that have continuously had due timers for longer than limit, with the duration for
// each. Such a shard is not necessarily late, since new timers may be falling due all the time. Deferred timers are a backlog, and do
// not count.
func (d *Dispatcher) Behind(limit time.Duration) map[uint32]time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.cfg.Clock()
	var behind map[uint32]time.Duration
	for _, sh := range d.shards.led {
		if sh.timers.total == 0 {
			continue
		}
		age := now.Sub(sh.timers.since)
		if df, nowMS := sh.deferral, d.timers.plannedMS; df.isActive() {
			age = min(age, max(time.Duration(nowMS-df.sweptMS)*time.Millisecond, df.addedAge(sh.timers.age(nowMS), nowMS)))
		}
		if age > limit {
			if behind == nil {
				behind = map[uint32]time.Duration{}
			}
			behind[sh.id] = age
		}
	}
	return behind
}

// addedAge returns how much further behind a shard has fallen although its deferral is being flushed.
func (df *deferral) addedAge(age time.Duration, nowMS int64) time.Duration {
	if !df.isFlushing {
		return 0
	}
	return min(age-df.leastAge, time.Duration(nowMS-df.leastAgeMS)*time.Millisecond) // a job created in the past adds none
}
