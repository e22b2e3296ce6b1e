package fsm

import (
	"bytes"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// OldestReady is since when something of a queue is ready in a shard; ok is false if nothing is. It looks at the first execution
// of streams execution streams at most, those of the lowest priority first: they wait longest. Tenants that are paused or have a start rate
// are skipped, as one stream each: what they have does not wait for workers.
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

// ScanQueues calls fn for the settings of queues, those of deleted ones too, by name.
func ScanQueues(r Reader, fn func(*storagev1.QueueSettings)) {
	prefix := []byte{KindSettings, ofQueue}
	r.Scan(prefix, PrefixEnd(prefix), func(key, value []byte) bool {
		q := &storagev1.QueueSettings{}
		mustDecode(key, value, q.UnmarshalVT)
		fn(q)
		return true
	})
}
