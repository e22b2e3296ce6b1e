package txn

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Timers writes timer rows, maintains their low-water mark and pops those that are due.
type Timers struct {
	tx *Tx

	// from is a key below which there are no timers. Scans start there to avoid the storage
	// engine's tombstones. It never affects a result; only meta.low_water_ms is replicated.
	from []byte
	// While advancing, dropped records timers that were removed without firing,
	// because the advance may already have read them. It is nil until there is one.
	advancing bool
	dropped   map[string]bool
	// hasNamed means that the entry has named timers, so the low-water mark may be too low.
	hasNamed bool
}

func NewTimers(tx *Tx) *Timers {
	return &Timers{tx: tx, from: keys.TimerStart(tx.Meta.LowWaterMs)}
}

// Put writes a timer row and makes sure that scans start at or before it.
func (x *Timers) Put(atMS int64, key, value []byte, kind keys.TimerKind, queue string) {
	x.put(atMS, key, value, kind, queue)
	x.report(rows.TimerWritten(key, value))
}

// PutRecurring is Put for the timer of j's next occurrence.
func (x *Timers) PutRecurring(atMS int64, tenant, jobID string, j *storagev1.Job) {
	key, queue := keys.JobTimer(atMS, keys.TimerRecurring, tenant, jobID), j.Template.GetQueue()
	x.put(atMS, key, rows.RecurringTimerAt(x.tx.Meta.Level, j, x.tx.PhaseOf(j), atMS), keys.TimerRecurring, queue)
	x.report(rows.RecurringTimerWritten(key, j))
}

// AnnounceRecurring reports j's timer to the leader again, after a change of its template. It also rewrites the timer, if the level is
// one at which that describes the template.
func (x *Timers) AnnounceRecurring(atMS int64, tenant, jobID string, j *storagev1.Job) {
	if x.tx.Meta.Level >= bound.TimerWorkLevel {
		x.PutRecurring(atMS, tenant, jobID, j)
		return
	}
	x.report(rows.RecurringTimerWritten(keys.JobTimer(atMS, keys.TimerRecurring, tenant, jobID), j))
}

func (x *Timers) report(c rows.TimerChange) {
	x.tx.Effects.TimerChanges = append(x.tx.Effects.TimerChanges, c)
}

func (x *Timers) put(atMS int64, key, value []byte, kind keys.TimerKind, queue string) {
	x.tx.Set(key, value)
	x.lower(atMS, key)
	ref := rows.TimerRef{AtMS: atMS, Kind: kind, Queue: queue}
	if kind == keys.TimerOneShot || kind == keys.TimerRetry {
		ref.LeaseBytes = rows.LeaseBytes(key, value)
	}
	x.tx.Effects.Timers = append(x.tx.Effects.Timers, ref)
}

func (x *Timers) lower(atMS int64, key []byte) {
	if bytes.Compare(key, x.from) < 0 {
		x.from = key
		x.tx.Meta.LowWaterMs = atMS
	}
}

// Drop removes a timer that has not fired.
func (x *Timers) Drop(key []byte) {
	x.tx.Delete(key)
	if !x.advancing {
		return
	}
	if x.dropped == nil {
		x.dropped = map[string]bool{}
	}
	x.dropped[string(key)] = true
}

// maxDueBytes limits the timers that one advance reads from bound.WorkflowLevel on, because a row can hold a whole workflow.
const maxDueBytes = 4 << 20

// fewDue is the number of timers for which an advance allocates at first.
const fewDue = 16

// due returns the first timers before end and how many of them may fire, which is at most limit. It includes one more if there is one.
func (x *Timers) due(end []byte, limit int) (due []DueTimer, firing int) {
	if bytes.Compare(x.from, end) >= 0 {
		return nil, 0
	}
	size := 0
	x.tx.Scan(x.from, end, func(key, value []byte) bool {
		switch len(due) {
		case 0:
			due = make([]DueTimer, 0, fewDue)
		case fewDue: // the leader has counted the due timers, so the limit is a good estimate
			due = slices.Grow(due, min(limit, bound.MaxBatch)+1-fewDue)
		}
		n := len(key)
		row := append(append(make([]byte, 0, n+len(value)), key...), value...)
		t := DueTimer{Key: row[:n:n], Value: row[n:]}
		var ok bool
		if t.Timer, ok = keys.ParseTimer(t.Key); !ok {
			panic(keys.Corrupt(t.Key))
		}
		due = append(due, t)
		if size += len(row); size >= maxDueBytes && x.tx.Meta.Level >= bound.WorkflowLevel {
			limit = min(limit, len(due))
		}
		return len(due) <= limit
	})
	return due, min(limit, len(due))
}

// Advance calls fire for the timers that are due at the entry's stamp, oldest first. It stops
// after limit timers or MaxBatch executions. fire must remove the timer's row.
func (x *Timers) Advance(limit int, fire func(*DueTimer)) result.Result {
	end := keys.TimerStart(x.tx.Stamp + 1)
	due, firing := x.due(end, limit)
	x.tx.ExpectTimerChanges(firing)
	x.advancing, x.hasNamed = true, false
	// Assume that all due timers will fire. Any that remain or are added lower the
	// mark again.
	if bytes.Compare(x.from, end) < 0 {
		x.from, x.tx.Meta.LowWaterMs = end, x.tx.Stamp+1
	}
	fired := 0
	for fired < firing && x.tx.Work < bound.MaxBatch {
		if t := &due[fired]; !x.dropped[string(t.Key)] {
			fire(t)
		}
		fired++
	}
	x.advancing, x.dropped = false, nil
	if fired < len(due) {
		x.lower(due[fired].AtMS, due[fired].Key)
	}
	x.tx.followOldestTimer()
	if bytes.Compare(x.from, end) < 0 {
		return result.Result{Fired: fired, MoreDue: true, NextDueMS: x.tx.Meta.LowWaterMs}
	}
	return result.Result{Fired: fired}
}

// FireAhead is Advance for the timers with the given keys, whatever older timers there are. The result has MoreDue
// if it stopped before the last key.
func (x *Timers) FireAhead(timerKeys [][]byte, limit int, fire func(*DueTimer)) (res result.Result) {
	x.hasNamed = true
	x.tx.ExpectTimerChanges(len(timerKeys))
	for i, key := range timerKeys {
		if i == limit || x.tx.Work >= bound.MaxBatch {
			res.MoreDue, res.NextDueMS = true, x.tx.Meta.LowWaterMs
			break
		}
		if t, ok := x.Named(key); ok {
			fire(&t)
			res.Fired++
		}
	}
	return res
}

// Named returns the timer that a command names, if it exists and is due. From bound.TimerPickLevel on, the key of a one-shot job
// stands for its timer, whose time the leader does not know if the same entry creates it.
func (x *Timers) Named(key []byte) (t DueTimer, ok bool) {
	x.hasNamed = true
	if len(key) > 0 && key[0] == keys.KindJob && x.tx.Meta.Level >= bound.TimerPickLevel {
		atMS := rows.JobAt(x.tx, key).GetSchedule().GetAtMs()
		key = slices.Concat(keys.TimerStart(atMS), []byte{byte(keys.TimerOneShot)}, key[1:])
	}
	if t.Timer, ok = keys.ParseTimer(key); !ok || t.AtMS > x.tx.Stamp {
		return t, false
	}
	t.Key = key
	if t.Value, ok = x.tx.Get(key); !ok {
		x.tx.reportTimerRemoved(key)
	}
	return t, ok
}

// Finish ends an entry. From bound.TimerPickLevel on, the low-water mark also follows timers that fired by name.
func (x *Timers) Finish() {
	if x.hasNamed && x.tx.Meta.Level >= bound.TimerPickLevel {
		x.Advance(0, nil)
	}
	x.hasNamed, x.tx.Effects.LowWaterMS = false, x.tx.Meta.LowWaterMs
}

// Restore is Put for a row whose key and value say everything about it.
func (x *Timers) Restore(key, value []byte) {
	if ref, err := rows.DecodeTimer(key, value); err == nil {
		x.Put(ref.AtMS, key, value, ref.Kind, ref.Queue)
	}
}

// Announce reports a stored timer to the leader's wheel, which tolerates duplicates.
func (x *Timers) Announce(key, value []byte) {
	if ref, err := rows.DecodeTimer(key, value); err == nil {
		x.tx.Effects.Timers = append(x.tx.Effects.Timers, ref)
		x.report(rows.TimerWritten(key, value))
	}
}

// Rewind sets the low-water mark to an earlier time.
func (x *Timers) Rewind(atMS int64) { x.from, x.tx.Meta.LowWaterMs = keys.TimerStart(atMS), atMS }

// DueTimer is a timer row that is due, copied out of the index.
type DueTimer struct {
	Key, Value []byte
	keys.Timer
}

// Execution decodes the execution in the timer's row. The result shares memory with t's
// copy of the row.
func (t *DueTimer) Execution() *storagev1.Execution {
	return rows.DecodeNamed(t.Key, t.Value, &t.ID)
}

// Expiry is the index of rows that housekeeping has to examine at a later time.
type Expiry struct {
	tx *Tx

	// from is a key below which the index has no rows, as in Timers.
	from []byte
}

func NewExpiry(tx *Tx) *Expiry {
	return &Expiry{tx: tx, from: []byte{keys.KindExpiry}}
}

// Put schedules the examination of ref, a key without its kind. what is a keys.Expire constant.
func (x *Expiry) Put(atMS int64, what byte, ref []byte) {
	key := keys.Expiry(atMS, what, ref)
	x.tx.Set(key, []byte{})
	if bytes.Compare(key, x.from) < 0 {
		x.from = key
	}
}

// Sweep removes the expiry rows up to the stamp and calls expire for each. It stops after
// limit rows, or when the searches for live executions have used up the entry's budget.
func (x *Expiry) Sweep(limit int, expire func(key []byte)) (removed int, more bool) {
	end := keys.AppendTime([]byte{keys.KindExpiry}, x.tx.Stamp+1)
	if bytes.Compare(x.from, end) >= 0 {
		return 0, false
	}
	rows, next := rows.Page(x.tx, x.from, end, limit)
	x.from = end
	if next != nil {
		x.from = next
	}
	for i, row := range rows {
		if x.tx.Searched >= bound.MaxFindRows {
			if bytes.Compare(row.Key, x.from) < 0 { // expire may have put an earlier row
				x.from = row.Key
			}
			return i, true
		}
		x.tx.Delete(row.Key)
		expire(row.Key)
	}
	return len(rows), bytes.Compare(x.from, end) < 0
}
