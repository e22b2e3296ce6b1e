package maintenance

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/taskfigures"
	"github.com/carillon-scheduler/carillon/store"
)

// figuresInterval is how often new events are counted. Nothing is proposed to a shard that has none.
const figuresInterval = 10 * time.Second

// Figures adds the events of the shards that this node leads to their figures per task. It is safe for concurrent use.
type Figures struct {
	Local    *hosted.Shards
	Failures *Failures
	// Counted is called with the cells that a shard has accepted.
	Counted func([]*taskfigures.Cell)

	// counting keeps two rounds from proposing the same events, of which one would be refused.
	counting sync.Mutex
}

// Run calls Count periodically until ctx ends.
func (f *Figures) Run(ctx context.Context) error {
	for loop.NextTick(ctx, figuresInterval) {
		f.Count(ctx)
	}
	return nil
}

// Count counts the events that the shards have now. A shard that fails is left to the next call.
func (f *Figures) Count(ctx context.Context) {
	f.counting.Lock()
	defer f.counting.Unlock()
	// One shard is counted at a time, because several would occupy all cores of a small machine and delay due jobs.
	for _, id := range f.Local.Firing() {
		if ctx.Err() != nil {
			return
		}
		err := f.countShard(ctx, id)
		if err != nil && !errors.Is(err, store.ErrReplaced) && slices.Contains(f.Local.Firing(), id) {
			f.Failures.report(ctx, workFigures, "could not update the figures per task; will retry", "shard", id, "error", err)
		}
	}
}

// countShard stops at the events that the shard has when it begins, so that a busy shard cannot keep the others waiting.
func (f *Figures) countShard(ctx context.Context, id uint32) error {
	var meta *storagev1.Meta
	err := f.Local.Snapshot(id, func(r rows.Reader) error {
		meta = rows.ReadMeta(r)
		return nil
	})
	if err != nil || meta.Quarantine != nil || meta.Seal != nil {
		return err
	}
	for counted := meta.FiguresOffset; counted < meta.EventOffset; {
		var batch *taskfigures.Batch
		err := f.Local.Snapshot(id, func(r rows.Reader) error {
			batch = taskfigures.ReadBatch(r)
			return nil
		})
		if err != nil || batch == nil {
			return err
		}
		for !batch.IsDone() {
			isAccepted, err := f.storeNext(ctx, id, batch)
			if !isAccepted {
				return err
			}
		}
		counted = batch.End()
	}
	return nil
}

// storeNext proposes the next part of a batch. It is no error if the shard has been sealed, or its position has moved.
func (f *Figures) storeNext(ctx context.Context, id uint32, batch *taskfigures.Batch) (isAccepted bool, err error) {
	var put *storagev1.PutFigures
	var cells []*taskfigures.Cell
	err = f.Local.View(ctx, id, false, func(r rows.Reader) error {
		put, cells = batch.Next(r)
		return nil
	})
	if err != nil || put == nil {
		return false, err
	}
	res, err := f.Local.Host.Do(ctx, id, &storagev1.Command{PutFigures: put})
	switch {
	case err != nil:
		return false, err
	case res.Refusal == nil:
		f.Counted(cells)
		return true, nil
	case res.Refusal.Code == result.InvalidArgument:
		return false, errors.New(res.Refusal.Message)
	}
	return false, nil
}
