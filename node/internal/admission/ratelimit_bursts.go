package admission

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
)

const (
	// Incidents are counted over the last minute, in burstIntervals intervals.
	burstInterval  = 10 * time.Second
	burstIntervals = 6
	// A caller with this many incidents in the last minute raises an alarm. Not-found responses have the higher threshold because
	// correct programs cause them too, for example by deleting a job that has already run.
	denialThreshold   = 100
	notFoundThreshold = 1000
	// maxCallers is the number of callers that are counted separately. Further ones are counted together as otherCallers.
	maxCallers   = 4096
	otherCallers = "other callers"
)

// burstDetector counts one kind of incident per caller, and drives one alarm. It is safe for concurrent use.
type burstDetector struct {
	alarm, incidents string
	threshold        int

	mu      sync.Mutex
	current int // the index of the current interval
	callers map[string]*window
}

// window holds a caller's incidents per interval, and their sum.
type window struct {
	counts [burstIntervals]int
	total  int
}

// newBurstDetector returns a detector for the named alarm. incidents is the plural noun that the alarm's message uses.
func newBurstDetector(alarm, incidents string, threshold int) *burstDetector {
	return &burstDetector{alarm: alarm, incidents: incidents, threshold: threshold, callers: map[string]*window{}}
}

// callerName names a caller in an alarm. It quotes and abbreviates identities, which can come from a certificate or a JWT.
func callerName(c access.Caller) string {
	if c.Identity == access.Anonymous {
		return fmt.Sprintf("address %.64s", networkOf(c.Address))
	}
	return fmt.Sprintf("identity %.128q", c.Identity)
}

// add counts an incident, and reports whether the caller has just reached the threshold.
func (d *burstDetector) add(c access.Caller) bool {
	name := callerName(c)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.callers[name] == nil && len(d.callers) >= maxCallers {
		name = otherCallers
	}
	w := d.callers[name]
	if w == nil {
		w = new(window)
		d.callers[name] = w
	}
	w.counts[d.current]++
	w.total++
	return w.total == d.threshold
}

// advance starts a new interval and forgets the oldest one.
func (d *burstDetector) advance() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.current = (d.current + 1) % burstIntervals
	for name, w := range d.callers {
		w.total -= w.counts[d.current]
		w.counts[d.current] = 0
		if w.total == 0 {
			delete(d.callers, name)
		}
	}
}

// report raises the alarm if any caller is at the threshold or above it, and clears it otherwise.
func (d *burstDetector) report(alarms *alarm.Board) {
	var names []string
	for _, b := range d.bursts() {
		names = append(names, fmt.Sprintf("%d from %s", b.count, b.caller))
	}
	alarms.Set(d.alarm, len(names) > 0, d.incidents+" in the last minute: "+alarm.Join(names))
}

type burst struct {
	caller string
	count  int
}

// bursts returns the callers that have reached the threshold, the one with the most incidents first.
func (d *burstDetector) bursts() []burst {
	d.mu.Lock()
	defer d.mu.Unlock()
	var found []burst
	for name, w := range d.callers {
		if w.total >= d.threshold {
			found = append(found, burst{name, w.total})
		}
	}
	slices.SortFunc(found, func(a, b burst) int { return cmp.Or(b.count-a.count, strings.Compare(a.caller, b.caller)) })
	return found
}
