package fsm

import (
	"fmt"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// drainRefusal refuses new work of a queue that is draining; nil: it takes work. A retry of what was accepted before is no new
// work, and is answered before this is asked.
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

// newWork refuses what would be new work, if its tenant's quota has no room for it or its queue is draining; nil: it may come.
func (m *Machine) newWork(overQuota, queue string) *Refusal {
	if overQuota != "" {
		return quotaRefusal(overQuota)
	}
	return m.drainRefusal(queue)
}

func quotaRefusal(why string) *Refusal { return refuse(ResourceExhausted, "%s", why) }

// QueueLeft is what a queue has to work off beside what is ready.
type QueueLeft struct {
	// Waiting are one-shots and retries whose time has not come, and what is held by a pause.
	Waiting uint64
	Running uint64
	// Recurring are the recurring jobs that will fire.
	Recurring uint64
	// More: not everything was looked at.
	More bool
}

// Add adds what another shard has.
func (l *QueueLeft) Add(other QueueLeft) {
	l.Waiting += other.Waiting
	l.Running += other.Running
	l.Recurring += other.Recurring
	l.More = l.More || other.More
}

// CountLeft counts what the queues named in left have yet to work off in a shard, and adds it there. Timers, leases and what is
// held stand in no order of queues: it looks at rows of them, leases first, as long as enough, told how many it has seen, says no.
func CountLeft(r Reader, left map[string]*QueueLeft, enough func(rows int) bool) {
	rows, more := 0, false
	spend := func() bool {
		more = enough(rows)
		rows++
		return !more
	}
	countExecutions := func(kind byte, count func(*QueueLeft)) {
		r.Scan([]byte{kind}, []byte{kind + 1}, func(key, value []byte) bool {
			if !spend() {
				return false
			}
			queue, ok := fieldBytes(value, executionTemplate, templateQueue)
			if !ok {
				panic(corrupt(key))
			}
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
		t, err := DecodeTimer(key, value)
		if err != nil {
			panic(corrupt(key))
		}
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
