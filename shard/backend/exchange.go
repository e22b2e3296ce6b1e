package backend

import "context"

type pollKey struct{}

// WithConcurrentPoll returns a context whose commands may wait to share the log entry of a non-blocking poll. The caller must close
// ended when that poll has returned. It is only a hint, and is not forwarded to other nodes.
func WithConcurrentPoll(ctx context.Context, ended <-chan struct{}) context.Context {
	return context.WithValue(ctx, pollKey{}, ended)
}

// ConcurrentPoll returns the channel that was given to WithConcurrentPoll, or nil.
func ConcurrentPoll(ctx context.Context) (ended <-chan struct{}) {
	ended, _ = ctx.Value(pollKey{}).(<-chan struct{})
	return ended
}
