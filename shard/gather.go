package shard

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// Concurrency is the usual limit on the shards that one operation reads at once.
const Concurrency = 16

// Gather calls fn for each target, which is usually a shard's id, and returns the results in the order of the targets. At most
// limit calls run at once, and they start in order. The first error cancels the other calls and is returned.
//
// All calls have ended when Gather returns. If one of them panics, the others are cancelled and the panic continues on the
// caller's goroutine, where it can be recovered as if the calls had been made in a loop.
func Gather[K, T any](ctx context.Context, targets []K, limit int, fn func(context.Context, K) (T, error)) ([]T, error) {
	results := make([]T, len(targets))
	err := fanOut(ctx, len(targets), limit, func(ctx context.Context, i int) (err error) {
		results[i], err = fn(ctx, targets[i])
		return err
	})
	if err != nil {
		return nil, err
	}
	return results, nil
}

// GatherPartial is Gather for a caller that can use partial results. It calls fn for every target, even after an error or the end
// of ctx, and returns what each call returned.
func GatherPartial[K, T any](ctx context.Context, targets []K, limit int, fn func(context.Context, K) (T, error)) ([]T, []error) {
	results, errs := make([]T, len(targets)), make([]error, len(targets))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	run(len(targets), limit, cancel, func(i int) { results[i], errs[i] = fn(ctx, targets[i]) })
	return results, errs
}

// Each is Gather for calls without a result.
func Each[K any](ctx context.Context, targets []K, limit int, fn func(context.Context, K) error) error {
	return fanOut(ctx, len(targets), limit, func(ctx context.Context, i int) error { return fn(ctx, targets[i]) })
}

// Fold is Gather for results that are too large to keep. It passes each to add as soon as it arrives, one at a time.
func Fold[K, T any](ctx context.Context, targets []K, limit int, fn func(context.Context, K) (T, error), add func(T)) error {
	var mu sync.Mutex
	return Each(ctx, targets, limit, func(ctx context.Context, target K) error {
		result, err := fn(ctx, target)
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			add(result)
		}
		return err
	})
}

// fanOut is run for calls that stop at the first error, or when ctx ends.
func fanOut(ctx context.Context, n, limit int, fn func(ctx context.Context, i int) error) (first error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var once sync.Once
	run(n, limit, cancel, func(i int) {
		err := ctx.Err()
		if err == nil {
			err = fn(ctx, i)
		}
		if err != nil {
			once.Do(func() { first = err })
			cancel()
		}
	})
	return first
}

// run calls fn for 0 to n-1 on up to limit goroutines, and cancel if it panics. Calls that cannot overlap need no goroutine.
func run(n, limit int, cancel func(), fn func(i int)) {
	var next atomic.Int64
	work := func() {
		for i := int(next.Add(1)); i <= n; i = int(next.Add(1)) {
			fn(i - 1)
		}
	}
	if min(n, limit) <= 1 {
		work()
		return
	}
	var workers sync.WaitGroup
	var panicked atomic.Value
	for range min(n, limit) {
		workers.Go(func() {
			defer func() {
				if p := recover(); p != nil {
					panicked.CompareAndSwap(nil, fmt.Sprintf("%v\n\n%s", p, debug.Stack()))
					cancel()
				}
			}()
			work()
		})
	}
	workers.Wait()
	if p := panicked.Load(); p != nil {
		panic(p)
	}
}
