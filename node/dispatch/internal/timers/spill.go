package timers

import (
	"math"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
)

// Demand says what a queue's due jobs are waiting for, which decides when they are spilled into ready rows. A spill costs two key writes
// on every replica and never changes the order. It makes the job visible as ready, and frees the leader's memory.
type Demand uint8

const (
	// NoWorkers means that nobody polls the queue, so its jobs are spilled at once.
	NoWorkers Demand = iota
	// HasWorkers means that a poll may arrive soon, so jobs are spilled after the grace period.
	HasWorkers
	// Saturated means that the node is the bottleneck. Spilling would only slow it down, so it is postponed.
	Saturated
)

// Selection is the result of Select.
type Selection struct {
	// Fire lists the timers to fire now, in key order.
	Fire []Ref
	// Postponed is the longest wait of a job whose spill is postponed, or 0.
	Postponed time.Duration
	// Sleep is the time after which the selection may be different.
	Sleep time.Duration
}

// Select chooses up to limit timers that fire although no claim has picked them: the urgent ones, and then those to spill.
func (ix *Index) Select(now time.Time, grace time.Duration, limit int, demandOf func(queue string) Demand) Selection {
	s, clock := Selection{Sleep: math.MaxInt64}, now.Sub(ix.began)
	take := func(l *list, after time.Duration) {
		for next := l.first; next != 0 && len(s.Fire) < limit; {
			t := ix.table.at(next)
			if rest := t.noticed + after - clock; after > 0 && rest > 0 {
				s.Sleep = min(s.Sleep, rest)
				return
			}
			if !t.isPicked {
				s.Fire = append(s.Fire, ix.table.ref(next))
			}
			next = t.next
		}
	}
	take(&ix.due.urgent, 0)
	ix.due.dropEmptyQueues()
	for _, q := range ix.due.queues {
		switch demand, waited := demandOf(q.name), clock-ix.table.at(q.first).noticed; {
		case demand == NoWorkers:
			take(&q.list, 0)
		case demand == Saturated && waited >= grace:
			s.Postponed, s.Sleep = max(s.Postponed, waited), min(s.Sleep, grace)
		default:
			take(&q.list, grace)
		}
	}
	slices.SortFunc(s.Fire, func(a, b Ref) int { return ix.table.compareKeys(a.slot, b.slot) })
	return s
}

func (s *dueSet) dropEmptyQueues() {
	s.queues = slices.DeleteFunc(s.queues, func(q *queueList) bool {
		q.isActive = q.len > 0
		return !q.isActive
	})
}

// Expedite makes the waiting timers that match urgent.
func (ix *Index) Expedite(match func(*Flow, keys.TimerKind) bool) {
	for _, q := range ix.due.queues {
		for next := q.first; next != 0; {
			s, t := next, ix.table.at(next)
			next = t.next
			if match(ix.flows.byID[t.flow], t.kind()) {
				q.remove(&ix.table, s)
				t.state = urgent
				ix.due.urgent.push(&ix.table, s)
			}
		}
	}
}
