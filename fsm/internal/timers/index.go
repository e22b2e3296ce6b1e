// Package timers maintains the two indexes that are ordered by time: timers and expiry rows.
// Callers decide what a due row means. Its parts belong to one fsm.Machine and are not safe for
// concurrent use.
package timers

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Index writes timer rows, maintains their low-water mark and pops those that are due.
type Index struct {
	tx *txn.Tx

	// from is a key below which there are no timers. Scans start there to avoid the storage
	// engine's tombstones. It never affects a result; only meta.low_water_ms is replicated.
	from []byte
	// While advancing, dropped records timers that were removed without firing,
	// because the advance may already have read them. It is nil until there is one.
	advancing bool
	dropped   map[string]bool
}

func NewIndex(tx *txn.Tx) *Index {
	return &Index{tx: tx, from: keys.TimerStart(tx.Meta.LowWaterMs)}
}

// Put writes a timer row and makes sure that scans start at or before it.
func (x *Index) Put(atMS int64, key, value []byte, kind keys.TimerKind, queue string) {
	x.tx.Set(key, value)
	x.lower(atMS, key)
	ref := rows.TimerRef{AtMS: atMS, Kind: kind, Queue: queue}
	if kind == keys.TimerOneShot || kind == keys.TimerRetry {
		ref.LeaseBytes = rows.LeaseBytes(key, value)
	}
	x.tx.Effects.Timers = append(x.tx.Effects.Timers, ref)
}

func (x *Index) lower(atMS int64, key []byte) {
	if bytes.Compare(key, x.from) < 0 {
		x.from = key
		x.tx.Meta.LowWaterMs = atMS
	}
}

// Drop removes a timer that has not fired.
func (x *Index) Drop(key []byte) {
	x.tx.Delete(key)
	if !x.advancing {
		return
	}
	if x.dropped == nil {
		x.dropped = map[string]bool{}
	}
	x.dropped[string(key)] = true
}

func (x *Index) due(end []byte, limit int) []Due {
	var due []Due
	if bytes.Compare(x.from, end) >= 0 {
		return nil
	}
	x.tx.Scan(x.from, end, func(key, value []byte) bool {
		if due == nil {
			due = make([]Due, 0, 16)
		}
		n := len(key)
		row := append(append(make([]byte, 0, n+len(value)), key...), value...)
		t := Due{Key: row[:n:n], Value: row[n:]}
		var ok bool
		if t.Timer, ok = keys.ParseTimer(t.Key); !ok {
			panic(keys.Corrupt(t.Key))
		}
		due = append(due, t)
		return len(due) < limit
	})
	return due
}

// Advance calls fire for the timers that are due at the entry's stamp, oldest first. It stops
// after limit timers or MaxBatch executions. fire must remove the timer's row.
func (x *Index) Advance(limit int, fire func(*Due)) result.Result {
	end := keys.TimerStart(x.tx.Stamp + 1)
	due := x.due(end, limit+1)
	x.advancing = true
	// Assume that all due timers will fire. Any that remain or are added lower the
	// mark again.
	if bytes.Compare(x.from, end) < 0 {
		x.from, x.tx.Meta.LowWaterMs = end, x.tx.Stamp+1
	}
	fired := 0
	for fired < min(limit, len(due)) && x.tx.Work < bound.MaxBatch {
		if t := &due[fired]; !x.dropped[string(t.Key)] {
			fire(t)
		}
		fired++
	}
	x.advancing, x.dropped = false, nil
	if fired < len(due) {
		x.lower(due[fired].AtMS, due[fired].Key)
	}
	if bytes.Compare(x.from, end) < 0 {
		return result.Result{Fired: fired, MoreDue: true, NextDueMS: x.tx.Meta.LowWaterMs}
	}
	return result.Result{Fired: fired}
}

// Restore is Put for a row whose key and value say everything about it.
func (x *Index) Restore(key, value []byte) {
	if ref, err := rows.DecodeTimer(key, value); err == nil {
		x.Put(ref.AtMS, key, value, ref.Kind, ref.Queue)
	}
}

// Announce reports a stored timer to the leader's wheel, which tolerates duplicates.
func (x *Index) Announce(key, value []byte) {
	if ref, err := rows.DecodeTimer(key, value); err == nil {
		x.tx.Effects.Timers = append(x.tx.Effects.Timers, ref)
	}
}

// Rewind sets the low-water mark to an earlier time.
func (x *Index) Rewind(atMS int64) { x.from, x.tx.Meta.LowWaterMs = keys.TimerStart(atMS), atMS }

// Due is a timer row that is due, copied out of the index.
type Due struct {
	Key, Value []byte
	keys.Timer
}

// Execution decodes the execution in the timer's row. The result shares memory with t's
// copy of the row.
func (t *Due) Execution() *storagev1.Execution {
	return rows.DecodeNamed(t.Key, t.Value, &t.ID)
}
