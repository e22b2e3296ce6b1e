package control

import (
	"bytes"
	"context"
	"maps"
)

// accessLocked returns the access records, which start with the founders once the cluster exists. The caller must not change them.
func (m *Memory) accessLocked() AccessRecords {
	if m.access.Revision == 0 && m.seed != nil {
		m.access = AccessRecords{Revision: 1, Values: map[string][]byte{FoundersKey: []byte(EncodeJSON(m.seed.Stores))}}
	}
	return m.access
}

func (p *MemoryPlane) ReadAccess(ctx context.Context) (AccessRecords, error) {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if err := p.enterLocked(ctx); err != nil {
		return AccessRecords{}, err
	}
	if p.m.seed == nil {
		return AccessRecords{}, ErrNoMap
	}
	records := p.m.accessLocked()
	records.Values = maps.Clone(records.Values)
	return records, nil
}

func (p *MemoryPlane) AccessRevision(ctx context.Context) (int64, error) {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if err := p.enterLocked(ctx); err != nil {
		return 0, err
	}
	return p.m.accessLocked().Revision, nil
}

func (p *MemoryPlane) ChangeAccess(ctx context.Context, change AccessChange) (int64, error) {
	p.m.mu.Lock()
	revision, err := p.changeAccessLocked(ctx, change)
	p.m.mu.Unlock()
	p.m.notify([]memoryEvent{{access: true}})
	return revision, err
}

func (p *MemoryPlane) changeAccessLocked(ctx context.Context, change AccessChange) (int64, error) {
	m := p.m
	if err := p.enterLocked(ctx); err != nil {
		return 0, err
	}
	if m.seed == nil {
		return 0, ErrNoMap
	}
	if m.accessLocked().Revision != change.Revision {
		return 0, ErrAccessChanged
	}
	for key, value := range change.Values {
		if m.access.Values[key] = bytes.Clone(value); value == nil {
			delete(m.access.Values, key)
		}
	}
	m.access.Revision++
	m.access.Fenced = true
	return m.access.Revision, m.changedLocked()
}

func (p *MemoryPlane) WatchAccess(ctx context.Context, fn func()) error {
	return p.m.watch(ctx, &memoryWatcher{access: fn})
}
