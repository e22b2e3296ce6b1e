package restore

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// workDir is where a rebuild keeps its temporary file and records its progress.
type workDir interface {
	String() string
	SaveRestoreNote([]byte) error
}

// scratchDir is the workDir of a rebuild that is never resumed.
type scratchDir string

func (d scratchDir) String() string { return string(d) }

func (scratchDir) SaveRestoreNote([]byte) error { return nil }

// Replay fills an empty engine with p.Shards as they were at the point's time, for reading. tempDir may be empty.
func Replay(ctx context.Context, p *Point, tempDir string, engine store.Engine, progress func(done, total uint64)) error {
	p.note = note{Finished: map[uint32]finishedShard{}}
	return p.rebuild(ctx, scratchDir(tempDir), engine, progress)
}

// rebuilder carries out the steps of a point's plan, several at a time.
type rebuilder struct {
	point    *Point
	dir      workDir
	engine   store.Engine
	log      *archive.Log
	progress func(done, total uint64)
	total    uint64

	// mu guards done, the point's note and the calls of progress.
	mu   sync.Mutex
	done uint64
}

// rebuild makes engine hold exactly p.Shards as they were at the point's time. It continues from whatever an earlier run has left.
func (p *Point) rebuild(ctx context.Context, dir workDir, engine store.Engine, progress func(done, total uint64)) error {
	b := &rebuilder{point: p, dir: dir, engine: engine, progress: progress}
	all := p.Plan.StepsFor(p.Shards)
	steps, err := b.remaining(all)
	if err != nil {
		return err
	}
	if err := dir.SaveRestoreNote(p.note.encode()); err != nil {
		return err
	}
	if b.log, err = p.Catalog.Log(steps, dir.String()); err != nil {
		return err
	}
	defer b.log.Close()
	b.total = b.cost(all...)
	b.advance(b.total - b.cost(steps...))
	if err := b.runAll(ctx, steps); err != nil {
		return err
	}
	held, err := replica.LoadAll(engine)
	for i := 0; err == nil && i < len(held); i++ {
		if !slices.Contains(p.Shards, held[i].Shard) { // a sibling that was not wanted, or a parent after a crash
			err = replica.DiscardReplayed(engine, held[i].Shard)
		}
	}
	return err
}

// remaining returns the steps that earlier runs have not completed, parents first, and removes their shards from the finished ones.
func (b *rebuilder) remaining(all []archive.Step) ([]archive.Step, error) {
	p, needed := b.point, map[uint32]bool{}
	for _, step := range slices.Backward(all) {
		_, exists, err := replica.Load(b.engine, step.Shard)
		if err != nil {
			return nil, err
		}
		if _, isFinished := p.note.Finished[step.Shard]; step.Seal == nil && !(isFinished && exists) {
			needed[step.Shard] = true
		}
		if birth, _ := p.Plan.Map.BirthOf(step.Shard); needed[step.Shard] && !exists && step.Base == nil {
			needed[birth.Parent] = true
		}
	}
	var steps []archive.Step
	for _, step := range all {
		// Dividing a parent replaces both of its children.
		if birth, ok := p.Plan.Map.BirthOf(step.Shard); needed[step.Shard] || ok && needed[birth.Parent] && step.Seal == nil {
			steps = append(steps, step)
			delete(p.note.Finished, step.Shard)
		}
	}
	return steps, nil
}

// runAll runs each step after that of its parent. Parents are started first, so a waiting child cannot keep its parent from running.
func (b *rebuilder) runAll(ctx context.Context, steps []archive.Step) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(runtime.GOMAXPROCS(0))
	divided := map[uint32]chan struct{}{}
	for _, step := range steps {
		birth, _ := b.point.Plan.Map.BirthOf(step.Shard)
		parent, done := divided[birth.Parent], make(chan struct{})
		divided[step.Shard] = done
		group.Go(func() error {
			if parent != nil {
				select {
				case <-parent:
				case <-ctx.Done():
				}
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := b.run(ctx, step); err != nil {
				return fmt.Errorf("shard %d: %w", step.Shard, err)
			}
			close(done)
			return nil
		})
	}
	return group.Wait()
}

func (b *rebuilder) run(ctx context.Context, step archive.Step) error {
	left := b.cost(step)
	r := shardReplay{History: b.point.Catalog.History, Log: b.log, Engine: b.engine, Advance: func(rows uint64) {
		rows = min(rows, left) // the cost is an estimate
		left -= rows
		b.advance(rows)
	}}
	shard, exists, err := replica.OpenReplayer(b.engine, step.Shard)
	switch {
	case err != nil:
	case exists && shard.Index() >= step.After:
		r.Advance(rowsOf(step) + replayEntryCost*(shard.Index()-step.After))
	case step.Base != nil:
		if shard, err = r.Load(ctx, *step.Base); errors.Is(err, archive.ErrDamaged) {
			err = fmt.Errorf("%w; put that file back from a copy, or move it out of the archive so that an earlier base is used", err)
		}
	default:
		err = fmt.Errorf("the seal of its parent did not create it at entry %d", step.After)
	}
	if err != nil {
		return err
	}
	if err := r.Entries(ctx, shard, step, b.point.Plan.TimeMS); err != nil {
		return err
	}
	if step.Seal != nil {
		err = r.Divide(ctx, shard, step)
	} else {
		err = b.finish(ctx, step.Shard)
	}
	if err == nil {
		r.Advance(left)
	}
	return err
}

// finish checks a replayed shard, and records that later runs can skip it.
func (b *rebuilder) finish(ctx context.Context, shard uint32) error {
	violations, err := checkShard(ctx, b.engine, shard)
	if err != nil {
		return err
	}
	r := store.NewReader(b.engine, shard)
	finished := finishedShard{History: rows.ReadMeta(r).History, Violations: violations}
	if err := r.Err(); err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.point.note.Finished[shard] = finished
	return b.dir.SaveRestoreNote(b.point.note.encode())
}

func (b *rebuilder) advance(rows uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.done += rows
	b.progress(b.done, b.total)
}

// cost estimates the work of steps in rows: loading the base, replaying the entries up to the time, and checking or dividing the result.
func (b *rebuilder) cost(steps ...archive.Step) (rows uint64) {
	for _, step := range steps {
		entries := step.Through - step.After
		if step.Seal == nil && step.ToMS > step.FromMS {
			entries = uint64(float64(entries) * float64(b.point.Plan.TimeMS-step.FromMS) / float64(step.ToMS-step.FromMS))
		}
		rows += 2*rowsOf(step) + replayEntryCost*entries + 1
	}
	return rows
}

func rowsOf(step archive.Step) uint64 {
	if step.Base == nil {
		return 0
	}
	return step.Base.Rows
}
