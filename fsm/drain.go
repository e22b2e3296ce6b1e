package fsm

import (
	"fmt"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// drainRefusal returns a refusal if the queue is draining, or nil. Callers handle
// retries of accepted requests first, because those are not new work.
func (m *Machine) drainRefusal(queue string) *Refusal { return drainRefusal(m.queues[queue]) }

func drainRefusal(q *storagev1.QueueSettings) *Refusal {
	if !q.GetDraining() {
		return nil
	}
	return &Refusal{
		Code: FailedPrecondition, Field: "queue",
		Message: fmt.Sprintf("queue %q is draining and accepts no new work", q.Name),
	}
}

// newWork returns a refusal if the tenant is over its quota or the queue is draining,
// or nil if new work is accepted.
func (m *Machine) newWork(overQuota, queue string) *Refusal {
	if overQuota != "" {
		return quotaRefusal(overQuota)
	}
	return m.drainRefusal(queue)
}

func quotaRefusal(why string) *Refusal { return refuse(ResourceExhausted, "%s", why) }

// QueueLeft counts a queue's remaining work other than ready executions.
type QueueLeft struct {
	// Waiting counts one-shot jobs and retries that are not yet due, and executions
	// held by a pause.
	Waiting uint64
	Running uint64
	// Recurring are the recurring jobs that will fire.
	Recurring uint64
	// More means that counting stopped early.
	More bool
}

// Add adds the counts of another shard.
func (l *QueueLeft) Add(other QueueLeft) {
	l.Waiting += other.Waiting
	l.Running += other.Running
	l.Recurring += other.Recurring
	l.More = l.More || other.More
}

// CountLeft adds a shard's remaining work to the counts of the queues in left. Timers,
// leases and held executions are not indexed by queue, so it scans them, leases first,
// until enough returns true for the number of rows seen.
func CountLeft(r Reader, left map[string]*QueueLeft, enough func(rows int) bool) {
	rows, more := 0, false
	spend := func() bool {
		more = enough(rows)
		rows++
		return !more
	}
	countExecutions := func(kind byte, count func(*QueueLeft)) {
		scanKind(r, kind, func(key, value []byte) bool {
			if !spend() {
				return false
			}
			queue := queueInRow(key, value)
			if l := left[string(queue)]; l != nil {
				count(l)
			}
			return true
		})
	}
	countExecutions(KindLeased, func(l *QueueLeft) { l.Running++ })
	countExecutions(KindHeld, func(l *QueueLeft) { l.Waiting++ })
	r.Scan(timerStart(ReadMeta(r).GetLowWaterMs()), []byte{KindTimer + 1}, func(key, value []byte) bool {
		if !spend() {
			return false
		}
		t := mustTimerRef(key, value)
		l := left[t.Queue]
		switch {
		case l == nil:
		case t.Kind == TimerRecurring:
			l.Recurring++
		default:
			l.Waiting++
		}
		return true
	})
	if more {
		for _, l := range left {
			l.More = true
		}
	}
}
