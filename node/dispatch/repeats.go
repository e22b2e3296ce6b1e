package dispatch

// repeatsFrom is the number of consecutive timers for one instant after which further ones share entries of the wheel.
const repeatsFrom = 64

// repeats counts the timers that share a wheel entry with another of the same instant and queue. A burst for one instant would
// otherwise overflow the wheel, and timers that are not counted cannot be leased directly. Timers that are spread over time do not
// use the map. Guarded by Dispatcher.mu.
type repeats struct {
	extra map[wheelEntry]int
	// total is the sum of extra.
	total int
	// run counts the consecutive timers that were added for lastMS.
	lastMS int64
	run    int
}

type wheelEntry struct {
	atMS  int64
	queue *queue
}

// absorb reports whether it counted the timer under an existing entry. If not, the caller must add one to the wheel.
func (r *repeats) absorb(atMS int64, q *queue) bool {
	if atMS != r.lastMS {
		r.lastMS, r.run = atMS, 0
	}
	r.run++
	entry := wheelEntry{atMS, q}
	if _, ok := r.extra[entry]; ok {
		r.extra[entry]++
		r.total++
		return true
	}
	if r.run >= repeatsFrom {
		r.extra[entry] = 0
	}
	return false
}

// take returns the number of timers of an entry that is leaving the wheel.
func (r *repeats) take(atMS int64, q *queue) int {
	entry := wheelEntry{atMS, q}
	extra := r.extra[entry]
	delete(r.extra, entry)
	r.total -= extra
	return 1 + extra
}
