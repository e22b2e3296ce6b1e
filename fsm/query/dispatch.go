package query

import (
	"bytes"
	"fmt"
	"math"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
)

// OldestReady returns the earliest time at which a queue's ready executions in this
// shard became ready; ok is false if there are none. It samples the first execution of
// up to streams streams, lowest priority first, since those wait longest. Tenants that
// are paused or rate limited are skipped, at the cost of one stream each, because
// their executions are not waiting for workers.
func OldestReady(r rows.Reader, queue string, streams int) (sinceMS int64, ok bool) {
	for priority := uint32(0); priority <= bound.MaxPriority && streams > 0; priority++ {
		start := keys.ReadyPriorityPrefix(queue, priority)
		for end := keys.PrefixEnd(start); start != nil && bytes.Compare(start, end) < 0 && streams > 0; streams-- {
			var next []byte
			ScanReady(r, start, end, func(ref result.ReadyRef) bool {
				if t := settings.ReadTenant(r, ref.Tenant); settings.TenantPaused(t) || t.GetLimits().GetRate() != nil {
					next = keys.PrefixEnd(keys.AppendName(keys.ReadyPriorityPrefix(queue, priority), ref.Tenant))
					return false
				}
				if !ok || ref.ReadyMS < sinceMS {
					sinceMS, ok = ref.ReadyMS, true
				}
				next = keys.PrefixEnd(keys.ReadyStreamPrefix(ref.Queue, ref.Priority, ref.Tenant, ref.FairnessKey))
				return false
			})
			start = next
		}
	}
	return sinceMS, ok
}

// ScanTimers calls fn for the timers in [fromMS, toMS) in their order, until it returns false.
func ScanTimers(r rows.Reader, fromMS, toMS int64, fn func(rows.TimerRef) bool) {
	r.Scan(keys.TimerStart(fromMS), keys.TimerStart(toMS), func(key, value []byte) bool {
		ref := rows.MustTimerRef(key, value)
		return fn(ref)
	})
}

// FirstTimer is the instant of the earliest timer; ok is false if there is none.
func FirstTimer(r rows.Reader) (atMS int64, ok bool) {
	ScanTimers(r, rows.ReadMeta(r).GetLowWaterMs(), math.MaxInt64, func(t rows.TimerRef) bool {
		atMS, ok = t.AtMS, true
		return false
	})
	return atMS, ok
}

// ScanReady calls fn for the ready rows with keys in [start, end) until it returns
// false. A nil start or end means no bound. fn may keep its argument.
func ScanReady(r rows.Reader, start, end []byte, fn func(result.ReadyRef) bool) {
	if start == nil {
		start = []byte{keys.KindReady}
	}
	if end == nil {
		end = []byte{keys.KindReady + 1}
	}
	r.Scan(start, end, func(key, value []byte) bool {
		ref, err := DecodeReady(append([]byte(nil), key...))
		readyMS, ok := rows.FieldVarint(value, rows.ExecutionReadyMS)
		if err != nil || !ok {
			panic(keys.Corrupt(key))
		}
		ref.ReadyMS, ref.LeaseBytes, ref.UnblockedMS = int64(readyMS), rows.LeaseBytes(key, value), rows.UnblockedIn(value)
		return fn(ref)
	})
}

// DecodeReady reads a ready row's key. The fields that come from the value are left 0.
func DecodeReady(key []byte) (result.ReadyRef, error) {
	id, queue, fairness, priority, ok := keys.ParseReady(key)
	if !ok {
		return result.ReadyRef{}, fmt.Errorf("decode ready row %q: %w", key, keys.ErrKey)
	}
	return result.ReadyRef{
		Key: key, Queue: queue, Priority: priority, Tenant: id.Tenant, FairnessKey: fairness, NominalMS: id.NominalMS,
	}, nil
}
