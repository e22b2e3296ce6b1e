package eventlog

import (
	"cmp"
	"context"
	"sync"
)

// Forwarder passes waits to other nodes, for the shards whose growth this node cannot see.
type Forwarder interface {
	// IsRemote reports whether the shard has no voting replica on this node.
	IsRemote(shard uint32) bool
	// AwaitChange calls Reader.AwaitChange on a node that has a replica.
	AwaitChange(ctx context.Context, shard uint32, subject Subject, offset uint64) error
}

// AwaitChange serves a wait that another node has forwarded. It returns nil when the shard may have an event of the subject at or after
// offset. Closing stop ends it with ErrStopped.
func (r *Reader) AwaitChange(ctx context.Context, id uint32, subject Subject, offset uint64, stop <-chan struct{}) error {
	w, err := r.watcher.join(id, subject)
	if err != nil {
		return err
	}
	defer r.watcher.leave(w)
	err = r.sleepFrom(ctx, w, offset, Wait{Stop: stop})
	return cmp.Or(err, ctx.Err())
}

// forward wakes w when another node sees an event of its subject. The caller must call stop. A failure is ignored, because the
// regular polls also find the event, and report an outage.
func (w *waiter) forward(ctx context.Context, to Forwarder, offset uint64) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var call sync.WaitGroup
	call.Go(func() {
		err := to.AwaitChange(ctx, w.watch.scope, w.subject, offset)
		if err == nil {
			w.wake(nil)
		}
	})
	return func() {
		cancel()
		call.Wait()
	}
}
