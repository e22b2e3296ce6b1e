package control

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
)

func (p *MemoryPlane) GetRecord(ctx context.Context, key string) (Record, error) {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if err := p.enterLocked(ctx); err != nil {
		return Record{Key: key}, err
	}
	return p.m.recordLocked(key), nil
}

func (p *MemoryPlane) ListRecords(ctx context.Context, prefix string) (records []Record, err error) {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if err := p.enterLocked(ctx); err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(p.m.records)) {
		if strings.HasPrefix(key, prefix) {
			records = append(records, p.m.recordLocked(key))
		}
	}
	return records, nil
}

func (m *Memory) recordLocked(key string) Record {
	return Record{Key: key, Value: bytes.Clone(m.records[key].Value), Revision: m.records[key].Revision}
}

func (p *MemoryPlane) PutRecord(ctx context.Context, r Record) (int64, error) {
	m := p.m
	if r.Key == RegionsRecord {
		defer m.notify([]memoryEvent{{regions: true}}) // after the unlock
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := p.putRecordLocked(ctx, r); err != nil {
		return 0, err
	}
	return m.lastRecord, m.changedLocked()
}

func (p *MemoryPlane) putRecordLocked(ctx context.Context, r Record) error {
	m := p.m
	if err := p.enterLocked(ctx); err != nil {
		return err
	}
	if m.records[r.Key].Revision != r.Revision {
		return ErrRecordChanged
	}
	m.lastRecord++
	if m.records[r.Key] = (Record{Value: bytes.Clone(r.Value), Revision: m.lastRecord}); r.Value == nil {
		delete(m.records, r.Key)
	}
	return nil
}

// WatchRegions implements Plane.
func (p *MemoryPlane) WatchRegions(ctx context.Context, fn func(Regions)) error {
	return p.m.watch(ctx, &memoryWatcher{regions: fn})
}

// PutRecordAndShards implements RegistryPlane.
func (p *MemoryPlane) PutRecordAndShards(ctx context.Context, r Record, shards []Shard) error {
	m := p.m
	var events []memoryEvent
	defer func() { m.notify(events) }()
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := p.putRecordLocked(ctx, r); err != nil {
		return err
	}
	for _, s := range shards {
		m.shards[s.ID], events = CloneShard(s), append(events, memoryEvent{wanted: s.ID})
	}
	return m.changedLocked()
}
