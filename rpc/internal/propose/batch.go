package propose

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// MaxChunkBytes limits the size of a chunk, so that no log entry takes long to apply. A larger item gets a chunk to
	// itself.
	MaxChunkBytes = 64 << 10
	// RowBytes is the size to give an item for each row that it touches, so that its chunk stays within bound.MaxBatch rows.
	RowBytes = MaxChunkBytes/bound.MaxBatch + 1
	// maxProposals and MaxProposalsPerShard limit the chunks that one call has in flight.
	maxProposals         = 64
	MaxProposalsPerShard = 8
)

// ChunkKey groups the items of a batch. Priorities are kept apart because an overloaded shard sheds load by priority.
type ChunkKey struct {
	Shard    uint32
	Priority uint32
	// Ordered items must be applied in the order of the batch, even if they fill several chunks.
	Ordered bool
	// ByRows separates the items whose sizes are based on RowBytes from smaller ones, which would exceed the rows that remain.
	ByRows bool
}

// Chunk is a part of a batch that goes to one shard as one command.
type Chunk struct {
	Shard   uint32
	ordered bool
	// Items are indices into the batch.
	Items []int
}

// Chunks groups n items by key into chunks of at most bound.MaxBatch items and about MaxChunkBytes. The function at returns an
// item's key and size, or false to omit it. Items with the same key keep their order.
func Chunks(n int, at func(i int) (to ChunkKey, size int, ok bool)) []*Chunk {
	type open struct {
		chunk *Chunk
		bytes int
	}
	var all []*Chunk
	current := map[ChunkKey]*open{}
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
		if o.chunk == nil || len(o.chunk.Items) == bound.MaxBatch || o.bytes+size > MaxChunkBytes {
			o.chunk, o.bytes = &Chunk{Shard: to.Shard, ordered: to.Ordered}, 0
			all = append(all, o.chunk)
		}
		o.chunk.Items = append(o.chunk.Items, i)
		o.bytes += size
	}
	return all
}

// ProposeChunks proposes all chunks, in rounds small enough for the shards' queues, and calls done with each item's result
// or its chunk's error. A round has at most one ordered chunk for each shard. Once ctx ends, the remaining chunks fail without
// being proposed.
func (s Client) ProposeChunks(
	ctx context.Context, all []*Chunk, command func(c *Chunk) *storagev1.Command, done func(i int, item result.Item, err error),
) {
	for len(all) > 0 {
		if err := ctx.Err(); err != nil {
			for _, c := range all {
				for _, i := range c.Items {
					done(i, result.Item{}, err)
				}
			}
			return
		}
		var now, later []*Chunk
		var cmds []shard.Command
		atShard, hasOrdered := map[uint32]int{}, map[uint32]bool{}
		for _, c := range all {
			if len(now) == maxProposals || atShard[c.Shard] == MaxProposalsPerShard || c.ordered && hasOrdered[c.Shard] {
				later = append(later, c)
				continue
			}
			if atShard[c.Shard]++; c.ordered {
				hasOrdered[c.Shard] = true
			}
			now = append(now, c)
			cmds = append(cmds, shard.Command{Shard: c.Shard, Command: command(c)})
		}
		for n, outcome := range s.DoAll(ctx, cmds) {
			items, err := itemsOf(now[n].Shard, outcome.Result, outcome.Err, len(now[n].Items))
			for k, i := range now[n].Items {
				if err != nil {
					done(i, result.Item{}, err)
					continue
				}
				done(i, items[k], nil)
			}
		}
		all = later
	}
}

// ProposeItems proposes a command that has a result for each of n items.
func (s Client) ProposeItems(ctx context.Context, shard uint32, cmd *storagev1.Command, n int) ([]result.Item, error) {
	result, err := s.Do(ctx, shard, cmd)
	return itemsOf(shard, result, err, n)
}

// itemsOf returns the results of a command's n items. A rejection of the whole command becomes an error.
func itemsOf(shardID uint32, result result.Result, err error, n int) ([]result.Item, error) {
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

// Propose proposes a command. A rejection of the whole command becomes an error.
func (s Client) Propose(ctx context.Context, shardID uint32, cmd *storagev1.Command) (result.Result, error) {
	result, err := s.Do(ctx, shardID, cmd)
	if err == nil && result.Refusal != nil {
		err = &shard.Refused{Refusal: result.Refusal}
	}
	return result, err
}
