package timers

import (
	"iter"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/internal/backlog"
)

const (
	// timerBytes is the memory of a timer with a short key, including its entries in the table's buckets and in its flow. It is the unit of
	// Limits.Waiting.
	timerBytes = 160
	// flowBytes is the memory of a flow, without its prefix.
	flowBytes = 400
	// longKeyBytes is the additional memory of a timer with a long key, without that key.
	longKeyBytes = 64
)

// dueSet holds the admitted timers. Each is either urgent or waits in the list of its queue.
type dueSet struct {
	urgent list
	// queues holds the queues that have waiting timers, in a deterministic order. Select drops the empty ones.
	queues []*queueList
	// bytes estimates the memory of the timers and their flows.
	bytes int
	// jobs counts the timers that are offered to claims, including urgent ones. byKind counts those of them that are stored.
	jobs   int
	byKind backlog.Timers
	// changed and untallied list the flows that Changes and Tally have yet to report.
	changed, untallied []*Flow
}

// Admit makes due the next timers that Notice has found, up to limit. A job waits for a worker if the due set has room and mustFire
// returns false for it. Every other timer is urgent.
func (ix *Index) Admit(limit int, mustFire func(*Flow, keys.TimerKind) bool) {
	for ; limit > 0 && ix.CanAdmit(); limit-- {
		s := ix.arrived.first
		ix.arrived.remove(&ix.table, s)
		t := ix.table.at(s)
		f := ix.flows.byID[t.flow]
		t.isOffered = f != nil
		if t.isOffered && t.canWait && ix.due.bytes < ix.Limits.Waiting*timerBytes && !mustFire(f, t.kind()) {
			ix.addWaiting(f.queue, s)
		} else {
			t.state = urgent
			ix.due.urgent.push(&ix.table, s)
		}
		if !t.isOffered {
			continue
		}
		if f.insert(s) {
			ix.noteNewFirst(f)
		}
		ix.count(f, t, 1)
	}
}

// CanAdmit reports whether a timer waits for Admit, and no urgent timers have to fire first.
func (ix *Index) CanAdmit() bool {
	next, urgent := ix.arrived.first, ix.due.urgent.first
	if next == 0 || ix.due.urgent.len >= ix.Limits.Urgent {
		return false
	}
	// Picks fire in any order, but an occurrence must stay on its side of a pause's end.
	return urgent == 0 || (ix.table.at(next).kind() == keys.TimerPauseEnd) == (ix.table.at(urgent).kind() == keys.TimerPauseEnd)
}

func (ix *Index) addWaiting(q *queueList, s slot) {
	ix.table.at(s).state = waiting
	q.push(&ix.table, s)
	if !q.isActive {
		q.isActive = true
		ix.due.queues = append(ix.due.queues, q)
	}
}

// removeDue takes a timer out of the due set. f is its flow, or nil.
func (ix *Index) removeDue(s slot, f *Flow) {
	t := ix.table.at(s)
	if t.state == urgent {
		ix.due.urgent.remove(&ix.table, s)
	} else {
		f.queue.remove(&ix.table, s)
	}
	if !t.isOffered {
		return
	}
	if !t.isPicked && f.remove(s) {
		ix.noteNewFirst(f)
	}
	ix.count(f, t, -1)
	t.isOffered, t.isPicked = false, false
}

// count records that a job has entered (1) or left (-1) the due set.
func (ix *Index) count(f *Flow, t *timer, n int) {
	size := timerBytes
	if t.keyBytes > inlineKeyBytes {
		size += longKeyBytes + int(t.keyBytes)
	}
	if f.jobs == 0 || f.jobs+n == 0 {
		size += flowBytes + len(f.Prefix)
	}
	ix.due.bytes += n * size
	ix.due.jobs += n
	f.jobs += n
	f.added += n
	f.untallied += n
	if !f.isUntallied {
		f.isUntallied = true
		ix.due.untallied = append(ix.due.untallied, f)
	}
	ix.noteChange(f)
	if !t.isStored() {
		return
	}
	f.tenant.jobs += int64(n)
	switch t.kind() {
	case keys.TimerOneShot:
		ix.due.byKind.OneShots += int64(n)
	case keys.TimerRetry:
		ix.due.byKind.Retries += int64(n)
	default:
		ix.due.byKind.Recurring += int64(n)
	}
}

// noteNewFirst must be called after a flow's first job has changed, other than by Pick.
func (ix *Index) noteNewFirst(f *Flow) {
	f.isFirstChanged = true
	ix.flows.noteChange(f)
	ix.noteChange(f)
}

func (ix *Index) noteChange(f *Flow) {
	if !f.isChanged {
		f.isChanged = true
		ix.due.changed = append(ix.due.changed, f)
	}
}

// Changes calls fn for each flow whose jobs have changed since the last call, other than by Pick. added is the change in the number of
// its due jobs, which include the picked ones. isFirstChanged says whether another job, or none, is now first. fn must not change the index.
func (ix *Index) Changes(fn func(f *Flow, added int, isFirstChanged bool)) {
	for _, f := range ix.due.changed {
		fn(f, f.added, f.isFirstChanged)
		f.added, f.isChanged, f.isFirstChanged = 0, false, false
	}
	clear(ix.due.changed)
	ix.due.changed = ix.due.changed[:0]
}

// Tally is Changes for statistics, which are rarely read. Until then, the jobs that come and go cancel each other out.
func (ix *Index) Tally(fn func(f *Flow, added int)) {
	for _, f := range ix.due.untallied {
		if f.untallied != 0 {
			fn(f, f.untallied)
		}
		f.untallied, f.isUntallied = 0, false
	}
	clear(ix.due.untallied)
	ix.due.untallied = ix.due.untallied[:0]
}

// Untallied returns the number of flows that Tally would visit.
func (ix *Index) Untallied() int { return len(ix.due.untallied) }

// Pick takes the first job of a flow for a claim, and returns it with the size of its lease. The timer stays due until it is removed.
func (ix *Index) Pick(f *Flow) (_ Ref, leaseBytes int) {
	s := f.blocks[0][0].slot
	f.remove(s)
	ix.flows.noteChange(f)
	t := ix.table.at(s)
	t.isPicked = true
	return ix.table.ref(s), int(t.leaseBytes)
}

// PutBack returns a picked job to its flow, unless its timer has been removed.
func (ix *Index) PutBack(r Ref) {
	if !ix.table.has(r) || !ix.table.at(r.slot).isPicked {
		return
	}
	t := ix.table.at(r.slot)
	t.isPicked = false
	f := ix.flows.byID[t.flow]
	if f.insert(r.slot) {
		ix.noteNewFirst(f)
	}
}

// Jobs returns the number of due timers that are offered to claims, including those that one has picked.
func (ix *Index) Jobs() int { return ix.due.jobs }

// Backlog describes the timers of one queue that wait for a worker.
type Backlog struct {
	Queue string
	Jobs  int
	// Waited is how long ago the leader noticed the first that was admitted.
	Waited time.Duration
}

// Backlogs yields the queues that have waiting timers.
func (ix *Index) Backlogs(now time.Time) iter.Seq[Backlog] {
	return func(yield func(Backlog) bool) {
		for _, q := range ix.due.queues {
			if q.len > 0 && !yield(Backlog{q.name, q.len, now.Sub(ix.began) - ix.table.at(q.first).noticed}) {
				return
			}
		}
	}
}
