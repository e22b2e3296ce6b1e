package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
)

// Memory is an in-memory control plane: the state that the processes of one simulated cluster share. Each process gets
// its own view from the Plane method. Memory is synchronous, reads no clock and starts no goroutine, so a lease
// expires only when MemoryPlane.Lapse is called. It is safe for concurrent use.
type Memory struct {
	mu sync.Mutex
	// Guarded by mu.
	seed    *Seed
	shards  map[uint32]Shard
	actual  map[uint32]Actual
	nodes   map[string]memoryNode
	leaders map[uint32]memoryLeader
	// slots is the map, except that the current placements are in shards.
	slots     *Map
	split     SplitRecord
	autoSplit AutoSplitRecord
	// term is the controller's term, or nil, and controller is its holder. vacated is closed and replaced when a term
	// ends.
	term        *Term
	controller  *MemoryPlane
	vacated     chan struct{}
	lastTerm    int64
	settings    map[SettingKind]map[string]Setting
	access      AccessRecords
	records     map[string]Record
	lastRecord  int64
	unavailable bool
	// loseResponses is how many more changes will be applied and yet fail with ErrUnavailable.
	loseResponses int
	watchers      map[*memoryWatcher]struct{}
	lastNode      uint64
	lastLease     uint64
}

type memoryNode struct {
	StoreRecord
	// plane is the view through which the store last registered. The store is live while that view has a lease.
	plane *MemoryPlane
}

type memoryLeader struct {
	record LeaderRecord
	// lease is the lease that the record is attached to, or 0 for a record from PlantLeader.
	lease uint64
}

// memoryWatcher is notified of changes one at a time, with only its own lock held. Lock order: memoryWatcher.mu, then
// Memory.mu.
type memoryWatcher struct {
	mu      sync.Mutex
	leader  func(LeaderRecord)
	setting func(Setting)
	wanted  func(Shard)
	actual  func(Actual)
	stores  func()
	access  func()
	split   func()
	regions func(Regions)
}

// NewMemory returns an empty control plane: no cluster, no stores.
func NewMemory() *Memory {
	return &Memory{
		shards:   map[uint32]Shard{},
		actual:   map[uint32]Actual{},
		nodes:    map[string]memoryNode{},
		vacated:  make(chan struct{}),
		leaders:  map[uint32]memoryLeader{},
		settings: map[SettingKind]map[string]Setting{Queue: {}, Tenant: {}, PauseRule: {}},
		records:  map[string]Record{},
		watchers: map[*memoryWatcher]struct{}{},
	}
}

// SetUnavailable(true) makes every call fail with ErrUnavailable and suspends notifications. After
// SetUnavailable(false), watchers are notified of all current records.
func (m *Memory) SetUnavailable(unavailable bool) {
	m.mu.Lock()
	m.unavailable = unavailable
	events := m.everythingLocked()
	m.mu.Unlock()
	m.notify(events)
}

// LoseAnswers makes the next n changes take effect and yet fail with ErrUnavailable, as if their responses were lost.
func (m *Memory) LoseAnswers(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.loseResponses = n
}

// PlantLeader overwrites a shard's leader record unconditionally.
func (m *Memory) PlantLeader(r LeaderRecord) {
	m.mu.Lock()
	m.leaders[r.Shard] = memoryLeader{record: r}
	m.mu.Unlock()
	m.notify([]memoryEvent{{leader: &r}})
}

// Plane returns a new view of m for one process.
func (m *Memory) Plane() *MemoryPlane { return &MemoryPlane{m: m} }

// memoryEvent is one notification for watchers. Exactly one field is set.
type memoryEvent struct {
	leader  *LeaderRecord
	setting *Setting
	// wanted and actual are shard ids. stores is true if any store has changed.
	wanted uint32
	actual uint32
	stores bool
	// access is true if the access records have changed, and split if a record of the SplitPlane has.
	access, split bool
	// regions is true if RegionsRecord has changed.
	regions bool
}

// everythingLocked returns events for all current records, in a fixed order. A new watcher starts with these.
func (m *Memory) everythingLocked() []memoryEvent {
	var events []memoryEvent
	for _, shard := range slices.Sorted(maps.Keys(m.leaders)) {
		r := m.leaders[shard].record
		events = append(events, memoryEvent{leader: &r})
	}
	for _, kind := range SettingKinds {
		for _, name := range slices.Sorted(maps.Keys(m.settings[kind])) {
			s := m.settings[kind][name].clone()
			events = append(events, memoryEvent{setting: &s})
		}
	}
	for _, shard := range slices.Sorted(maps.Keys(m.shards)) {
		events = append(events, memoryEvent{wanted: shard})
	}
	for _, shard := range slices.Sorted(maps.Keys(m.actual)) {
		events = append(events, memoryEvent{actual: shard})
	}
	if len(m.nodes) > 0 {
		events = append(events, memoryEvent{stores: true})
	}
	if m.split.Revision > 0 || m.autoSplit.Revision > 0 {
		events = append(events, memoryEvent{split: true})
	}
	if m.records[RegionsRecord].Revision > 0 {
		events = append(events, memoryEvent{regions: true})
	}
	if m.access.Revision > 0 {
		events = append(events, memoryEvent{access: true})
	}
	return events
}

// notify calls the watchers without holding m's lock. Concurrent changes may be reported in either order, so each
// callback receives the record's current value rather than the value at the time of the change.
func (m *Memory) notify(events []memoryEvent) {
	m.mu.Lock()
	if m.unavailable {
		m.mu.Unlock()
		return
	}
	watchers := make([]*memoryWatcher, 0, len(m.watchers))
	for w := range m.watchers {
		watchers = append(watchers, w)
	}
	m.mu.Unlock()
	for _, w := range watchers {
		m.notifyOne(w, events)
	}
}

func (m *Memory) notifyOne(w *memoryWatcher, events []memoryEvent) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range events {
		switch {
		case e.leader != nil && w.leader != nil:
			w.leader(m.leaderNow(e.leader.Shard))
		case e.setting != nil && w.setting != nil:
			if s, ok := m.settingNow(e.setting.Kind(), e.setting.Name()); ok {
				w.setting(s)
			}
		case e.wanted != 0 && w.wanted != nil:
			if s, ok := m.shardNow(e.wanted); ok {
				w.wanted(s)
			}
		case e.actual != 0 && w.actual != nil:
			if a, ok := m.actualNow(e.actual); ok {
				w.actual(a)
			}
		case e.stores && w.stores != nil:
			w.stores()
		case e.access && w.access != nil:
			w.access()
		case e.split && w.split != nil:
			w.split()
		case e.regions && w.regions != nil:
			if r, err := m.regionsNow(); err == nil {
				w.regions(r)
			}
		}
	}
}

func (m *Memory) regionsNow() (Regions, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return DecodeRegions(m.records[RegionsRecord])
}

func (m *Memory) leaderNow(shard uint32) LeaderRecord {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l, ok := m.leaders[shard]; ok {
		return l.record
	}
	return LeaderRecord{Shard: shard}
}

func (m *Memory) settingNow(kind SettingKind, name string) (Setting, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s, ok := m.settings[kind][name]
	return s.clone(), ok
}

// watch registers w until ctx ends, and first notifies it of all current records.
func (m *Memory) watch(ctx context.Context, w *memoryWatcher) error {
	m.mu.Lock()
	m.watchers[w] = struct{}{}
	events, suspended := m.everythingLocked(), m.unavailable
	m.mu.Unlock()
	if !suspended {
		m.notifyOne(w, events)
	}
	<-ctx.Done()
	m.mu.Lock()
	delete(m.watchers, w)
	m.mu.Unlock()
	return ctx.Err()
}

// changedLocked returns the result of a change that has been applied: nil, or an error if LoseAnswers is in effect.
func (m *Memory) changedLocked() error {
	if m.loseResponses > 0 {
		m.loseResponses--
		return fmt.Errorf("response lost: %w", ErrUnavailable)
	}
	return nil
}
