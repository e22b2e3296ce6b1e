package maintenance

import (
	"maps"
	"sync"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// KeyLimits knows which queues limit each fairness key, so that a create can warn about them without a read. Settings keeps it up to
// date, and the control plane's limit on names bounds it. The zero value is ready to use, and it is safe for concurrent use.
type KeyLimits struct {
	mu     sync.RWMutex
	queues map[string]keyLimit
}

type keyLimit struct {
	version   uint64
	updatedMS int64
	isSet     bool
}

// Has reports whether a queue limits the concurrency or start rate of each fairness key, without exact_key_limits.
func (k *KeyLimits) Has(queue string) bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.queues[queue].isSet
}

// update takes note of a queue's settings, which may be nil. This node's own writes can overtake the watch, so versions are compared.
func (k *KeyLimits) update(q *storagev1.QueueSettings) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if q == nil || q.Version < k.queues[q.Name].version {
		return
	}
	if k.queues == nil {
		k.queues = map[string]keyLimit{}
	}
	k.queues[q.Name] = keyLimit{q.Version, q.UpdatedMs, reads.LimitsKeysPerShard(q)}
}

// prune drops the queues that have had no such limit since a time. They were kept only for their versions.
func (k *KeyLimits) prune(sinceMS int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.queues, func(_ string, l keyLimit) bool { return !l.isSet && l.updatedMS <= sinceMS })
}
