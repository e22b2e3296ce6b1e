package timers

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/wheel"
)

// Ref names a timer of an Index. It stays safe to use after the timer has been removed. The zero Ref names none.
type Ref struct {
	slot       slot
	generation uint32
}

// inlineKeyBytes fills a timer up to 128 bytes. It fits the key of a job whose tenant and id have 52 bytes together.
const inlineKeyBytes = 64

// timer is the copy of a stored timer. It has no pointers, so the garbage collector does not visit a backlog.
type timer struct {
	// atMS is when the timer fires, and dueMS orders its job within its flow. They differ for a retry, which keeps its job's position.
	atMS, dueMS int64
	// noticed is when the timer left the wheel, counted from Index.began.
	noticed time.Duration
	handle  wheel.Handle
	// prev and next link a list, and sameHash the timers in one of the table's buckets.
	prev, next, sameHash slot
	generation           uint32
	// flow is 0 if the timer starts nothing that a worker can take.
	flow flowID
	// leaseBytes is that of rows.TimerWork.
	leaseBytes int32
	keyBytes   uint16
	state      state
	// isOffered means that the job has been added to its flow, and isPicked that a claim in flight has taken it from there.
	canWait, isUnblocked, isOffered, isPicked bool
	// key is the timer's key, or its start if it is longer. For a job that is not created yet, it is the job's key.
	key [inlineKeyBytes]byte
}

type state uint8

const (
	scheduled state = iota
	arrived
	// waiting and urgent timers are due. The first wait for a worker, and the others must fire.
	waiting
	urgent
)

func (t *timer) isDue() bool { return t.state >= waiting }

// isStored reports whether the timer has a row.
func (t *timer) isStored() bool { return t.key[0] != keys.KindJob }

func (t *timer) kind() keys.TimerKind {
	if !t.isStored() {
		return keys.TimerOneShot
	}
	return keys.TimerKind(t.key[1+8])
}

// compareKeys orders timers as they are stored.
func (tb *table) compareKeys(a, b slot) int {
	if order := cmp.Compare(tb.at(a).atMS, tb.at(b).atMS); order != 0 {
		return order
	}
	return bytes.Compare(tb.key(a), tb.key(b))
}

// jobName returns the part of a job's timer key that begins with its tenant and id.
func (tb *table) jobName(s slot) []byte {
	if tb.at(s).isStored() {
		return tb.key(s)[1+8+1:]
	}
	return tb.key(s)[1:]
}

// StartKey returns the key prefix of the timers that are due at ms.
func StartKey(ms int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{keys.KindTimer}, uint64(ms)^1<<63)
}

// TimeIn decodes the time at the start of b, which is part of a key.
func TimeIn(b []byte) int64 { return int64(binary.BigEndian.Uint64(b) ^ 1<<63) }

// list is a first-in, first-out list from which any timer can be removed. A timer is in at most one.
type list struct {
	first, last slot
	len         int
}

func (l *list) push(tb *table, s slot) {
	tb.at(s).prev = l.last
	if l.last == 0 {
		l.first = s
	} else {
		tb.at(l.last).next = s
	}
	l.last = s
	l.len++
}

func (l *list) remove(tb *table, s slot) {
	t := tb.at(s)
	if t.prev == 0 {
		l.first = t.next
	} else {
		tb.at(t.prev).next = t.next
	}
	if t.next == 0 {
		l.last = t.prev
	} else {
		tb.at(t.next).prev = t.prev
	}
	l.len--
	t.prev, t.next = 0, 0
}
