package rpc

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// maxChunkBytes limits the size of a chunk, so that no log entry takes long to apply. A larger item gets a chunk to
	// itself.
	maxChunkBytes = 64 << 10
	// maxProposals and maxProposalsPerShard limit the chunks that one call has in flight.
	maxProposals         = 64
	maxProposalsPerShard = 8
)

// chunkKey groups the items of a batch. Priorities are kept apart because an overloaded shard sheds load by priority.
type chunkKey struct {
	shard    uint32
	priority uint32
	// ordered items must be applied in the order of the batch, even if they fill several chunks.
	ordered bool
}

// chunk is a part of a batch that goes to one shard as one command.
type chunk struct {
	shard   uint32
	ordered bool
	// items are indices into the batch.
	items []int
}

// chunks groups n items by key into chunks of at most fsm.MaxBatch items and about maxChunkBytes. The function at returns an
// item's key and size, or false to omit it. Items with the same key keep their order.
func chunks(n int, at func(i int) (to chunkKey, size int, ok bool)) []*chunk {
	type open struct {
		chunk *chunk
		bytes int
	}
	var all []*chunk
	current := map[chunkKey]*open{}
	for i := range n {
		to, size, ok := at(i)
		if !ok {
			continue
		}
		o := current[to]
		if o == nil {
			o = &open{}
			current[to] = o
		}
		if o.chunk == nil || len(o.chunk.items) == fsm.MaxBatch || o.bytes+size > maxChunkBytes {
			o.chunk, o.bytes = &chunk{shard: to.shard, ordered: to.ordered}, 0
			all = append(all, o.chunk)
		}
		o.chunk.items = append(o.chunk.items, i)
		o.bytes += size
	}
	return all
}

// proposeChunks proposes all chunks, in rounds small enough for the shards' queues, and calls done with each item's result
// or its chunk's error. A round has at most one ordered chunk for each shard. Once ctx ends, the remaining chunks fail without
// being proposed.
func (s shardClient) proposeChunks(
	ctx context.Context, all []*chunk, command func(c *chunk) *storagev1.Command, done func(i int, item fsm.Item, err error),
) {
	for len(all) > 0 {
		if err := ctx.Err(); err != nil {
			for _, c := range all {
				for _, i := range c.items {
					done(i, fsm.Item{}, err)
				}
			}
			return
		}
		var now, later []*chunk
		var cmds []shard.Command
		atShard, hasOrdered := map[uint32]int{}, map[uint32]bool{}
		for _, c := range all {
			if len(now) == maxProposals || atShard[c.shard] == maxProposalsPerShard || c.ordered && hasOrdered[c.shard] {
				later = append(later, c)
				continue
			}
			if atShard[c.shard]++; c.ordered {
				hasOrdered[c.shard] = true
			}
			now = append(now, c)
			cmds = append(cmds, shard.Command{Shard: c.shard, Command: command(c)})
		}
		for n, outcome := range s.DoAll(ctx, cmds) {
			items, err := itemsOf(now[n].shard, outcome.Result, outcome.Err, len(now[n].items))
			for k, i := range now[n].items {
				if err != nil {
					done(i, fsm.Item{}, err)
					continue
				}
				done(i, items[k], nil)
			}
		}
		all = later
	}
}

// proposeItems proposes a command that has a result for each of n items.
func (s shardClient) proposeItems(ctx context.Context, shard uint32, cmd *storagev1.Command, n int) ([]fsm.Item, error) {
	result, err := s.Do(ctx, shard, cmd)
	return itemsOf(shard, result, err, n)
}

// itemsOf returns the results of a command's n items. A rejection of the whole command becomes an error.
func itemsOf(shardID uint32, result fsm.Result, err error, n int) ([]fsm.Item, error) {
	switch {
	case err != nil:
		return nil, err
	case result.Refusal != nil:
		return nil, &shard.Refused{Refusal: result.Refusal}
	case len(result.Items) != n:
		return nil, fmt.Errorf("propose to shard %d: %d results for %d items", shardID, len(result.Items), n)
	}
	return result.Items, nil
}

// propose proposes a command. A rejection of the whole command becomes an error.
func (s shardClient) propose(ctx context.Context, shardID uint32, cmd *storagev1.Command) (fsm.Result, error) {
	result, err := s.Do(ctx, shardID, cmd)
	if err == nil && result.Refusal != nil {
		err = &shard.Refused{Refusal: result.Refusal}
	}
	return result, err
}
