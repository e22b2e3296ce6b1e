package replica

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/shard"
)

// queue holds a shard's commands until they are proposed. It has two lanes. The accepted lane holds commands that
// already accepted work depends on, and is served first. The sheddable lane holds new work, which may be rejected
// under load. Each lane preserves order, but urgent work may move from the sheddable lane to the accepted one.
type queue struct {
	accepted, sheddable lane
	// crowdedOut is that of the last cut.
	crowdedOut bool
}

// lane is a first-in, first-out part of a queue.
type lane struct {
	waiting []queued
	bytes   int
}

type queued struct {
	proposal shard.Command
	maxDelay time.Duration
	rows     int
	// sinceMS is the timestamp of the first turn that saw the command, or 0 before that turn.
	sinceMS int64
}

// New work must leave 1/reservedDivisor of Config.StoreQueueBytes free for accepted work.
const reservedDivisor = 4

func (q *queue) len() int { return len(q.accepted.waiting) + len(q.sheddable.waiting) }

// push adds a proposal to its lane, and reports whether it was admitted. See Config.Patience.
func (q *queue) push(p shard.Command, maxDelay time.Duration, maxCommands, maxBytes int, nowMS int64) bool {
	l := &q.accepted
	if maxDelay > 0 {
		l = &q.sheddable
		if l.ageMS(nowMS) > maxDelay.Milliseconds() {
			return false
		}
	}
	if len(l.waiting) >= maxCommands || l.bytes+len(p.Encoded) > maxBytes {
		return false
	}
	l.add(queued{proposal: p, maxDelay: maxDelay, rows: fsm.CommandRows(p.Command)})
	return true
}

// advance calls passes for each sheddable command in order, and moves those that pass to the end of the accepted lane.
func (q *queue) advance(passes func(queued) bool) {
	var left lane
	for _, w := range q.sheddable.waiting {
		if passes(w) {
			q.accepted.add(w)
		} else {
			left.add(w)
		}
	}
	q.sheddable = left
}

func (l *lane) add(w queued) {
	l.waiting = append(l.waiting, w)
	l.bytes += len(w.proposal.Encoded)
}

// cut selects the commands for one entry: a count from the head of each lane, and their encoded size.
type cut struct {
	accepted, sheddable           int
	acceptedBytes, sheddableBytes int
	// crowdedOut means that new work could have been admitted, but accepted work left too few rows for it.
	crowdedOut bool
}

func (c cut) commands() int { return c.accepted + c.sheddable }

func (c cut) bytes() int { return c.acceptedBytes + c.sheddableBytes }

// next selects the commands for the next entry: as much accepted work as fits, then up to sheddableBytes of new work.
// If sheddableBytes is positive and accepted work has not reached maxEntryBytes, it takes at least one queued command
// of new work. If that would exceed bound.MaxBatch rows, the following entry reserves rows for it, so neither lane starves.
func (q *queue) next(sheddableBytes int) (c cut) {
	commands, reservedRows := maxEntryCommands, 0
	admits := len(q.sheddable.waiting) > 0 && sheddableBytes > 0
	if admits {
		if commands--; q.crowdedOut {
			reservedRows = q.sheddable.waiting[0].rows
		}
	}
	var rows int
	c.accepted, c.acceptedBytes, rows = q.accepted.fit(commands, maxEntryBytes, bound.MaxBatch-reservedRows)
	if !admits || c.acceptedBytes >= maxEntryBytes {
		return c // a large command gets an entry to itself
	}
	capacity := min(sheddableBytes, maxEntryBytes-c.acceptedBytes)
	c.sheddable, c.sheddableBytes, _ = q.sheddable.fit(maxEntryCommands-c.accepted, capacity, bound.MaxBatch-rows)
	c.crowdedOut = c.sheddable == 0
	return c
}

// proposals returns the proposals that c selects, in the order of their entry.
func (q *queue) proposals(c cut) []shard.Command {
	batch := make([]shard.Command, 0, c.commands())
	accepted := q.accepted.waiting[:c.accepted]
	for _, w := range accepted {
		if !w.proposal.Last {
			batch = append(batch, w.proposal)
		}
	}
	for _, w := range q.sheddable.waiting[:c.sheddable] {
		batch = append(batch, w.proposal)
	}
	for _, w := range accepted {
		if w.proposal.Last {
			batch = append(batch, w.proposal)
		}
	}
	return batch
}

// drop removes a cut.
func (q *queue) drop(c cut) {
	q.accepted.drop(c.accepted, c.acceptedBytes)
	q.sheddable.drop(c.sheddable, c.sheddableBytes)
	q.crowdedOut = c.crowdedOut
}

// fit returns how many commands from the head of the lane fit the limits. The first may exceed the capacity in bytes.
func (l *lane) fit(commands, capacity, maxRows int) (n, bytes, rows int) {
	for ; n < len(l.waiting) && n < commands; n++ {
		w := &l.waiting[n]
		if n > 0 && bytes+len(w.proposal.Encoded) > capacity || rows+w.rows > maxRows {
			break
		}
		bytes += len(w.proposal.Encoded)
		rows += w.rows
	}
	return n, bytes, rows
}

func (l *lane) drop(n, bytes int) {
	clear(l.waiting[:n])
	l.waiting = l.waiting[n:]
	l.bytes -= bytes
	if len(l.waiting) == 0 {
		l.waiting = nil
	}
}

// stamp sets sinceMS on the commands that have arrived since the previous turn.
func (l *lane) stamp(nowMS int64) {
	for i := len(l.waiting) - 1; i >= 0 && l.waiting[i].sinceMS == 0; i-- {
		l.waiting[i].sinceMS = nowMS
	}
}

// ageMS is how long the oldest command of the lane has waited.
func (l *lane) ageMS(nowMS int64) int64 {
	if len(l.waiting) == 0 || l.waiting[0].sinceMS == 0 {
		return 0
	}
	return nowMS - l.waiting[0].sinceMS
}
