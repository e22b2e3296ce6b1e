package backend

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// LimitsKeysPerShard reports whether a queue has limits per fairness key that get looser with every shard. q may be nil.
func LimitsKeysPerShard(q *storagev1.QueueSettings) bool {
	limits := q.GetLimits()
	return !q.GetDeleted() && !q.GetExactKeyLimits() && (limits.GetKeyConcurrency() != 0 || limits.GetKeyRate().GetStarts() != 0)
}
