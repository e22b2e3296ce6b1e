package control

import (
	"context"
	"fmt"
	"slices"
)

func (p *MemoryPlane) GetSplit(ctx context.Context) (SplitRecord, *Map, error) {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	stored, err := p.mapLocked(ctx)
	if err != nil {
		return SplitRecord{}, nil, fmt.Errorf("read split: %w", err)
	}
	return p.m.split, stored, nil
}

func (p *MemoryPlane) PutSplit(ctx context.Context, r SplitRecord) error {
	p.m.mu.Lock()
	events, err := p.putSplitLocked(ctx, r)
	p.m.mu.Unlock()
	p.m.notify(events)
	if err != nil {
		return fmt.Errorf("record split of shard %d: %w", r.Parent, err)
	}
	return nil
}

func (p *MemoryPlane) putSplitLocked(ctx context.Context, r SplitRecord) (events []memoryEvent, err error) {
	m := p.m
	stored, err := p.mapLocked(ctx)
	if err != nil {
		return nil, err
	}
	if m.split.Revision != r.Revision {
		return nil, ErrRecordChanged
	}
	effects, err := EffectsOf(r, stored)
	if err != nil {
		return nil, err
	}
	for _, s := range slices.Concat(effects.Changed, effects.Children) {
		m.shards[s.ID] = s
		events = append(events, memoryEvent{wanted: s.ID})
	}
	if effects.Next != nil {
		m.slots = effects.Next
		delete(m.shards, r.Parent)
		delete(m.actual, r.Parent)
		delete(m.leaders, r.Parent)
		events = append(events, memoryEvent{leader: &LeaderRecord{Shard: r.Parent}})
	}
	m.split = r
	m.split.Revision++
	return append(events, memoryEvent{split: true}), m.changedLocked()
}

func (p *MemoryPlane) GetAutoSplit(ctx context.Context) (AutoSplitRecord, error) {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if err := p.enterLocked(ctx); err != nil || p.m.autoSplit.Revision == 0 {
		return DefaultAutoSplit(false), err
	}
	return p.m.autoSplit, nil
}

func (p *MemoryPlane) PutAutoSplit(ctx context.Context, r AutoSplitRecord) error {
	defer p.m.notify([]memoryEvent{{split: true}}) // after the unlock
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if err := p.enterLocked(ctx); err != nil {
		return err
	}
	if p.m.autoSplit.Revision != r.Revision {
		return ErrRecordChanged
	}
	r.Revision++
	p.m.autoSplit = r
	return p.m.changedLocked()
}

func (p *MemoryPlane) WatchSplit(ctx context.Context, fn func()) error {
	return p.m.watch(ctx, &memoryWatcher{split: fn})
}
