package failover

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// trustFor is how long a node's revision is relied on. It bounds how long a rollback
	// goes unnoticed if no call fails during it.
	trustFor = time.Minute
	// recheckAfter is how soon a node that was too old is asked again.
	recheckAfter = time.Second
)

// Revision caches the API revision of one node.
type Revision struct {
	fetch func(context.Context) (uint32, error)
	// fetching is a lock that a waiter can give up on. Concurrent callers share a fetch.
	fetching chan struct{}
	last     atomic.Pointer[observation]
}

type observation struct {
	revision uint32
	at       time.Time
}

// NewRevision returns an empty cache of the result of fetch.
func NewRevision(fetch func(context.Context) (uint32, error)) *Revision {
	return &Revision{fetch: fetch, fetching: make(chan struct{}, 1)}
}

// Known returns the revision that the node is known to have at least. It does not block.
func (r *Revision) Known() uint32 {
	if last := r.last.Load(); last != nil && time.Since(last.at) < trustFor {
		return last.revision
	}
	return 1
}

// Refresh returns the node's revision, which it fetches unless it has just done so.
func (r *Revision) Refresh(ctx context.Context) (uint32, error) {
	select {
	case r.fetching <- struct{}{}:
		defer func() { <-r.fetching }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if last := r.last.Load(); last != nil && time.Since(last.at) < recheckAfter {
		return last.revision, nil
	}
	revision, err := r.fetch(ctx)
	if err == nil {
		r.last.Store(&observation{revision, time.Now()})
	}
	return revision, err
}

// Forget empties the cache, because the node may be restarting with another version.
func (r *Revision) Forget() { r.last.Store(nil) }
