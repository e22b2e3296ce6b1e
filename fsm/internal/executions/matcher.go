package executions

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Matcher assigns executions that become ready to waiting claims, in order.
type Matcher struct {
	byQueue    map[string][]*pollDemand
	backlogged [][]byte
	// pick replaces byQueue for a timer that a claim has picked.
	pick *pollDemand
	// pickedToMS is the time of the latest timer that the claim has picked. It is 0 below bound.PickedRunsLevel.
	pickedToMS int64
}

// PickedToMS returns the time up to which a claim works off the due timers. It returns false if m, which may be nil, is not a claim's.
func (m *Matcher) PickedToMS() (int64, bool) {
	if m == nil {
		return 0, false
	}
	return m.pickedToMS, m.pickedToMS != 0
}

type pollDemand struct {
	*storagev1.Demand
	left uint32
	// prefetches is set if the worker has no free slot. refusedQueue is the queue of the first execution that may not wait for one.
	prefetches   bool
	refusedQueue string
}

func ValidDemand(demand []*storagev1.Demand) *result.Refusal {
	if len(demand) > bound.MaxBatch {
		return result.Invalid("demand", "more than %d", bound.MaxBatch)
	}
	for _, d := range demand {
		if r := validLease(d.ClaimId, d.LeaseMs); r != nil {
			return r
		}
	}
	return nil
}

func validLease(claimID string, leaseMS int64) *result.Refusal {
	if claimID == "" || len(claimID) > bound.MaxNameBytes {
		return result.Invalid("claim_id", "malformed")
	}
	if leaseMS < 0 || leaseMS > bound.MaxLeaseMS {
		return result.Invalid("lease", "out of range")
	}
	return nil
}

// NewMatcher returns nil, which matches nothing, if no claim is waiting.
func NewMatcher(c *storagev1.Advance, level uint32) *Matcher {
	if len(c.Demand) == 0 {
		return nil
	}
	m := &Matcher{byQueue: make(map[string][]*pollDemand, len(c.Demand))}
	if level >= bound.BypassLevel {
		m.backlogged = c.Backlogged
	}
	for _, d := range c.Demand {
		w := &pollDemand{Demand: d, left: d.Max}
		for _, queue := range d.Queues {
			m.byQueue[queue] = append(m.byQueue[queue], w)
		}
	}
	return m
}

// isBacklogged reports whether e must queue behind ready executions.
func (m *Matcher) isBacklogged(e *storagev1.Execution) bool {
	if len(m.backlogged) == 0 {
		return false
	}
	t := e.Template
	flow := keys.ReadyStreamPrefix(t.GetQueue(), t.GetPriority(), e.Tenant, t.GetFairnessKey())
	at, found := slices.BinarySearchFunc(m.backlogged, flow, bytes.Compare)
	return found || at > 0 && bytes.HasPrefix(flow, m.backlogged[at-1])
}

// match returns the claim that takes e, or nil, and reduces its demand by one. Only a claim's pick can start under limits.
func (s *Starter) match(d *Matcher, e *storagev1.Execution) *pollDemand {
	w := d.first(e.Template.GetQueue())
	if w == nil || s.Settings.Paused(e) || d.isBacklogged(e) || s.Permits.Applies(e) && (d.pick == nil || !s.Permits.Admits(e)) {
		return nil
	}
	if s.refusesPrefetch(w, e) {
		return nil
	}
	w.left--
	return w
}

// first returns the first claim that still wants an execution of a queue, or nil. m may be nil.
func (m *Matcher) first(queue string) *pollDemand {
	if m == nil {
		return nil
	}
	if m.pick != nil && m.pick.left > 0 && slices.Contains(m.pick.Queues, queue) {
		return m.pick
	}
	demands := m.byQueue[queue]
	for len(demands) > 0 && demands[0].left == 0 {
		demands = demands[1:]
		m.byQueue[queue] = demands
	}
	if len(demands) == 0 {
		return nil
	}
	return demands[0]
}
