package timers

import (
	"bytes"
	"encoding/binary"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/wheel"
)

// Timer is a stored timer. Its exported fields never change, except for IsPicked.
type Timer struct {
	// Key names the timer in a command. It is the key of the job if that is not created yet.
	Key  string
	AtMS int64
	// ReadyKey and LeaseBytes are those of fsm.TimerWork.
	ReadyKey   []byte
	LeaseBytes int32
	// IsPicked means that a claim in flight names the timer.
	IsPicked bool

	canWait, isUnblocked, isSorted bool
	state                          state
	handle                         wheel.Handle
	// noticed is when the timer left the wheel, counted from Index.began.
	noticed    time.Duration
	list       *list
	prev, next *Timer
}

type state uint8

const (
	scheduled state = iota
	arrived
	due
	spilled
	removed
)

// New returns the timer that is stored at key.
func New(key []byte, work fsm.TimerWork) *Timer { return NewAt(key, timeIn(key[1:]), work) }

// NewAt is New for a key that does not hold the time.
func NewAt(key []byte, atMS int64, work fsm.TimerWork) *Timer {
	return &Timer{
		Key: string(key), AtMS: atMS, ReadyKey: work.ReadyKey, LeaseBytes: int32(work.LeaseBytes),
		canWait: work.CanWait, isUnblocked: work.UnblockedMS != 0,
	}
}

// IsDue reports whether the timer has been admitted, and has not fired since.
func (t *Timer) IsDue() bool { return t.state == due }

// IsRemoved reports whether the timer is gone, without leaving a ready row under its ReadyKey.
func (t *Timer) IsRemoved() bool { return t.state == removed }

// Kind returns what the timer does.
func (t *Timer) Kind() fsm.TimerKind {
	if t.Key[0] == fsm.KindJob {
		return fsm.TimerOneShot
	}
	return fsm.TimerKind(t.Key[1+8])
}

// UnblockedMS is that of fsm.TimerWork.
func (t *Timer) UnblockedMS() int64 {
	if t.isUnblocked {
		return t.AtMS
	}
	return 0
}

// Ref describes the timer's execution as if it were ready. The timer must have a ReadyKey.
func (t *Timer) Ref() fsm.ReadyRef {
	ref, _ := fsm.DecodeReady(t.ReadyKey) // the state machine has encoded it
	ref.LeaseBytes, ref.UnblockedMS = int(t.LeaseBytes), t.UnblockedMS()
	return ref
}

func (t *Timer) queue() []byte { return t.ReadyKey[1:bytes.IndexByte(t.ReadyKey, 0)] }

// weight is the timer's memory, in units of a timer with names of ordinary length.
func (t *Timer) weight() int { return 1 + (len(t.Key)+len(t.ReadyKey))/256 }

func compareKeys(a, b *Timer) int { return strings.Compare(a.Key, b.Key) }

// StartKey returns the key prefix of the timers that are due at ms.
func StartKey(ms int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{fsm.KindTimer}, uint64(ms)^1<<63)
}

func timeIn(b []byte) int64 { return int64(binary.BigEndian.Uint64(b) ^ 1<<63) }

// list is a first-in, first-out list from which any timer can be removed. A timer is in at most one.
type list struct {
	first, last *Timer
	len         int
}

func (l *list) push(t *Timer) {
	if t.list, t.prev = l, l.last; l.last == nil {
		l.first = t
	} else {
		l.last.next = t
	}
	l.last = t
	l.len++
}

// unlink removes the timer from its list.
func (t *Timer) unlink() {
	l := t.list
	if t.prev == nil {
		l.first = t.next
	} else {
		t.prev.next = t.next
	}
	if t.next == nil {
		l.last = t.prev
	} else {
		t.next.prev = t.prev
	}
	l.len--
	t.list, t.prev, t.next = nil, nil, nil
}
