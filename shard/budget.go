package shard

// budgetShards is the number of shards for which the limits on counting are sized.
const budgetShards = 16

// Budget returns how much each of n shards may count, given the least that a shard always may. Fewer than 16 shards divide the
// budget of 16 among them, so that a cluster's counts do not stop earlier just because it has not split yet.
func Budget(least, n int) int { return max(least, least*budgetShards/max(1, n)) }
