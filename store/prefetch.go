package store

import (
	"context"

	"golang.org/x/sync/errgroup"
)

const (
	// prefetchReaders is the number of concurrent reads. A disk serves many in about the
	// time of one.
	prefetchReaders = 16
	// prefetchQueueSize limits the queue of rows to prefetch. Further requests are dropped.
	prefetchQueueSize = 4096
)

// Ahead prefetches rows that are about to be read, so that a caller reading them one
// by one does not wait for the disk each time. It is only an optimization.
type Ahead struct {
	source Source
	wanted chan []byte
}

// NewAhead returns a prefetcher, which does nothing until Run is called.
func NewAhead(source Source) *Ahead {
	return &Ahead{source: source, wanted: make(chan []byte, prefetchQueueSize)}
}

// Want queues a shard's row for prefetching. It does not block and is safe for
// concurrent use.
func (a *Ahead) Want(shard uint32, key []byte) {
	select {
	case a.wanted <- AppendKey(nil, shard, key):
	default:
	}
}

// Run prefetches until ctx ends. It ignores read errors, which the row's real reader
// will see.
func (a *Ahead) Run(ctx context.Context) error {
	var readers errgroup.Group
	for range prefetchReaders {
		readers.Go(func() error {
			for {
				select {
				case key := <-a.wanted:
					_, _, _ = a.source.Get(key)
				case <-ctx.Done():
					return nil
				}
			}
		})
	}
	return readers.Wait()
}
