package rpc

// countCache keeps the counts of each shard. The zero value is ready.
type countCache struct{}
