package rpc

import (
	"cmp"
	"context"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// keyLimitCacheMS is how long a node may go without noticing that a queue's per-key limits were set or removed.
	keyLimitCacheMS = 5_000
	// maxKeyLimitQueues bounds the cache, and with it the reads per period. Further queues get no warning in that period.
	maxKeyLimitQueues = 1_000
)

// keyLimitCache remembers which queues have per-key limits, so that creates do not have to read their settings. The zero value
// is ready to use, and it is safe for concurrent use.
type keyLimitCache struct {
	mu      sync.RWMutex
	sinceMS int64
	limited map[string]bool
}

// get returns the cached value. If ok is false, the caller should read the value and set it.
func (c *keyLimitCache) get(queue string, nowMS int64) (limited, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.isExpired(nowMS) {
		return false, false
	}
	limited, ok = c.limited[queue]
	return limited, ok || len(c.limited) >= maxKeyLimitQueues
}

func (c *keyLimitCache) set(queue string, limited bool, nowMS int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isExpired(nowMS) {
		c.sinceMS, c.limited = nowMS, map[string]bool{}
	}
	if len(c.limited) < maxKeyLimitQueues {
		c.limited[queue] = limited
	}
}

func (c *keyLimitCache) isExpired(nowMS int64) bool {
	return c.limited == nil || nowMS >= c.sinceMS+keyLimitCacheMS
}

// warnIfKeyLimitInexact warns if a new job is subject to a per-key limit, but its id does not put it in the same shard as the
// other jobs of its fairness key.
func (s *jobService) warnIfKeyLimitInexact(ctx context.Context, c *storagev1.CreateJob, nowMS int64) {
	queue, fairnessKey := c.Template.GetQueue(), c.Template.GetFairnessKey()
	if fairnessKey == "" {
		return
	}
	isTagged, remedy := hasTag(c.JobId), "create the jobs with tag_id (--tag-id), or begin their ids with the same {tag}"
	if fsm.IsKeyed(c) {
		isTagged, remedy = cmp.Or(c.UniqueKey, c.DebounceKey) == fairnessKey, "use the fairness key as the unique or debounce key"
	}
	if !isTagged && s.hasKeyLimits(ctx, c, nowMS) && callOf(ctx).mayRead(c.Tenant, queue) {
		warnOfState(ctx, "untagged_job", "queue %q limits each fairness key, but the limit applies per shard and this job's id has no "+
			"{tag} for its fairness key, so the key can exceed the limit; %s", queue, remedy)
	}
}

// hasKeyLimits reports whether c's queue limits the concurrency or start rate of each fairness key. A failed read counts as
// false, and is cached too so that it delays only one call.
func (s *jobService) hasKeyLimits(ctx context.Context, c *storagev1.CreateJob, nowMS int64) bool {
	queue := c.Template.GetQueue()
	limited, ok := s.keyLimits.get(queue, nowMS)
	if ok {
		return limited
	}
	ctx, cancel := context.WithTimeout(ctx, warningReadTimeout)
	defer cancel()
	err := s.shards.View(ctx, s.shards.ShardOf(c.Tenant, c.JobId), false, func(r fsm.Reader) error {
		limits := fsm.ReadQueue(r, queue).GetLimits()
		limited = limits.GetKeyConcurrency() != 0 || limits.GetKeyRate().GetStarts() != 0
		return nil
	})
	limited = limited && err == nil
	s.keyLimits.set(queue, limited, nowMS)
	return limited
}
