package eventlog

import "sync"

// Growth passes the news that a replica on this node has applied entries to the one Reader that follows it. The zero value is ready
// for use. It is safe for concurrent use, and never blocks.
type Growth struct {
	// Forwarder, if set, covers the other shards. Without it they are only polled.
	Forwarder Forwarder

	// channels has a chan struct{} for each shard that has ever had a waiter.
	channels sync.Map
}

// Report records that reads of the shard can see new entries.
func (g *Growth) Report(shard uint32) {
	if grown, ok := g.channels.Load(shard); ok {
		signal(grown.(chan struct{}))
	}
}

// of returns the channel that receives after a report about the shard. Reports before a receive are combined.
func (g *Growth) of(shard uint32) chan struct{} {
	grown, _ := g.channels.LoadOrStore(shard, make(chan struct{}, 1))
	return grown.(chan struct{})
}

func signal(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
