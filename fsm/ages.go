package fsm

import (
	"bytes"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// OldestReady returns the earliest time at which a queue's ready executions in this
// shard became ready; ok is false if there are none. It samples the first execution of
// up to streams streams, lowest priority first, since those wait longest. Tenants that
// are paused or rate limited are skipped, at the cost of one stream each, because
// their executions are not waiting for workers.
func OldestReady(r Reader, queue string, streams int) (sinceMS int64, ok bool) {
	for priority := uint32(0); priority <= maxPriority && streams > 0; priority++ {
		start := ReadyPriorityPrefix(queue, priority)
		for end := PrefixEnd(start); start != nil && bytes.Compare(start, end) < 0 && streams > 0; streams-- {
			var next []byte
			ScanReady(r, start, end, func(ref ReadyRef) bool {
				if t := ReadTenant(r, ref.Tenant); TenantPaused(t) || t.GetLimits().GetRate() != nil {
					next = PrefixEnd(appendName(ReadyPriorityPrefix(queue, priority), ref.Tenant))
					return false
				}
				if !ok || ref.ReadyMS < sinceMS {
					sinceMS, ok = ref.ReadyMS, true
				}
				next = PrefixEnd(ReadyStreamPrefix(ref.Queue, ref.Priority, ref.Tenant, ref.FairnessKey))
				return false
			})
			start = next
		}
	}
	return sinceMS, ok
}

// ScanQueues calls fn for the settings of every queue, including deleted ones, in
// order of their names.
func ScanQueues(r Reader, fn func(*storagev1.QueueSettings)) {
	eachRow(r, []byte{KindSettings, ofQueue}, fn)
}
