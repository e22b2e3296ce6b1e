package shard

import "context"

// All is GatherPartial for calls whose result describes their failure. They all run at once, so that a target that does not
// respond delays no other.
func All[K, T any](ctx context.Context, targets []K, fn func(context.Context, K) T) []T {
	results, _ := GatherPartial(ctx, targets, len(targets), func(ctx context.Context, target K) (T, error) { return fn(ctx, target), nil })
	return results
}
