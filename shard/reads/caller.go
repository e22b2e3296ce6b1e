package reads

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// A context carries what the API's shared code has decided about a call, so that no handler can forget to pass it on.

type (
	visibleQueuesKey struct{}
	hiddenEventsKey  struct{}
	memoryKey        struct{}
)

// WithVisibleQueues makes lists skip the queues that mayRead rejects before they count the items of a page. Otherwise the pages would show
// how many hidden items match a filter. A page that has skipped very many rows can still contain some, which the caller must remove.
func WithVisibleQueues(ctx context.Context, mayRead func(queue string) bool) context.Context {
	return context.WithValue(ctx, visibleQueuesKey{}, mayRead)
}

func hidesQueues(ctx context.Context) bool { return ctx.Value(visibleQueuesKey{}) != nil }

// WithHiddenEvents says that the caller may not read all events, so that lists do not reveal when the others happened.
func WithHiddenEvents(ctx context.Context) context.Context {
	return context.WithValue(ctx, hiddenEventsKey{}, true)
}

func hidesEvents(ctx context.Context) bool { return ctx.Value(hiddenEventsKey{}) != nil }

// isVisible reports whether the caller may read a queue.
func isVisible(ctx context.Context, queue string) bool {
	mayRead, ok := ctx.Value(visibleQueuesKey{}).(func(string) bool)
	return !ok || mayRead(queue)
}

// visibleRows returns the reader for the caller's lists.
func visibleRows(ctx context.Context, r rows.Reader) rows.Reader {
	mayRead, ok := ctx.Value(visibleQueuesKey{}).(func(string) bool)
	if !ok {
		return r
	}
	return query.Restrict(r, mayRead)
}

// WithMemory makes the queries that know the size of their result call reserve before they load it. They fail with its error.
func WithMemory(ctx context.Context, reserve func(bytes int) error) context.Context {
	return context.WithValue(ctx, memoryKey{}, reserve)
}

func reserveMemory(ctx context.Context, bytes int) error {
	reserve, ok := ctx.Value(memoryKey{}).(func(int) error)
	if !ok {
		return nil
	}
	return reserve(bytes)
}
