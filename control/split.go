package control

import (
	"context"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// SplitPlane stores the record of the cluster's running or last shard split, and that of automatic splits. Etcd and MemoryPlane
// implement it, and it is safe for concurrent use.
//
// Every write is conditional on the record's revision, so it needs no controller's term: whoever acts on an outdated record fails.
type SplitPlane interface {
	// GetSplit reads the record and the map at one instant. The record is zero before the first split. Errors: ErrNoMap,
	// ErrUnavailable.
	GetSplit(ctx context.Context) (SplitRecord, *Map, error)
	// PutSplit stores r if r.Revision is still the record's revision. The same transaction carries out what r's phase implies.
	// While r.IsOpen, the parent's placement is frozen at r.Gen. The phase "retiring" publishes the split, unless the map has it
	// already: the children replace the parent and inherit its placement. Errors: ErrRecordChanged, *GenError, ErrNoShard,
	// ErrNoMap, ErrUnavailable.
	PutSplit(ctx context.Context, r SplitRecord) error
	// GetAutoSplit reads the state of automatic splits. If none is stored, they are off and the revision is 0. Errors: ErrUnavailable.
	GetAutoSplit(ctx context.Context) (AutoSplitRecord, error)
	// PutAutoSplit stores r if r.Revision is still that record's revision. Errors: ErrRecordChanged, ErrUnavailable.
	PutAutoSplit(ctx context.Context, r AutoSplitRecord) error
	// WatchSplit calls fn if either record exists, and then whenever one may have changed. When ctx ends, it returns ctx's error. fn
	// must neither block nor call the plane.
	WatchSplit(ctx context.Context, fn func()) error
}

// SplitRecord is the plan and the progress of a split. It stays when the split has ended, which keeps its children's ids reserved.
type SplitRecord struct {
	shard.Split `json:"-"`
	Phase       backend.SplitPhase `json:"phase"`
	// Gen is the generation of the parent's placement.
	Gen uint64 `json:"gen"`
	// LoosenKeyLimits is the operator's consent that each child applies limits per fairness key separately.
	LoosenKeyLimits bool `json:"loosen_key_limits,omitempty"`
	// Failed says that a cancellation was not an operator's wish.
	Failed bool `json:"failed,omitempty"`

	// These fields only inform operators. Message says what the split waits for, or why it is cancelled.
	Message       string `json:"message,omitempty"`
	CopiedPercent int    `json:"copied_percent"`
	Replicas      int    `json:"replicas"`
	Verified      int    `json:"verified"`
	Bytes         uint64 `json:"bytes"`
	StartedMS     int64  `json:"started_ms"`
	EndedMS       int64  `json:"ended_ms,omitempty"`

	// Revision increases with every change.
	Revision int64 `json:"-"`
}

// IsOpen reports whether the split has been planned, but neither published nor abandoned.
func (r SplitRecord) IsOpen() bool {
	return slices.Contains([]backend.SplitPhase{
		backend.SplitCopying, backend.SplitVerifying, backend.SplitSealing, backend.SplitCancelling,
	}, r.Phase)
}

// IsRunning reports whether the split has work left, which excludes another split.
func (r SplitRecord) IsRunning() bool { return r.IsOpen() || r.Phase == backend.SplitRetiring }

// AutoSplitRecord holds the settings of automatic splits, and the controller's report about them.
type AutoSplitRecord struct {
	backend.AutoSplit
	// WaitingSinceMS is when a due split began to wait, and ReportedMS is when Waiting was last written.
	WaitingSinceMS int64 `json:"waiting_since_ms,omitempty"`
	ReportedMS     int64 `json:"reported_ms,omitempty"`
	// ResumedAfter is the heir of the last split after whose end an operator turned automatic splits on.
	ResumedAfter uint32 `json:"resumed_after,omitempty"`
	// Founders are the nodes whose splits need no delay, and FoundedMS is when a controller first saw automatic splits on. The names
	// are joined by commas, which keeps the record comparable.
	Founders  string `json:"founders,omitempty"`
	FoundedMS int64  `json:"founded_ms,omitempty"`
	// AnnouncedNodes are the nodes that together call for more shards, if any, and AnnouncedMS is when the last of them was added.
	AnnouncedNodes string `json:"announced_nodes,omitempty"`
	AnnouncedMS    int64  `json:"announced_ms,omitempty"`

	// Revision increases with every change.
	Revision int64 `json:"-"`
}

// DefaultAutoSplit returns the default settings of automatic splits.
func DefaultAutoSplit(enabled bool) (r AutoSplitRecord) {
	r.Enabled, r.MaxJobs, r.MaxBytes = enabled, 5_000_000, 8<<30
	return r
}

// ShardMap returns the map without the placements, as nodes route by it. It returns an error unless every slot belongs to a shard
// that exists, and the splits can have led to that.
func (m *Map) ShardMap() (*shard.Map, error) {
	var ids []uint32
	for _, s := range m.Shards {
		ids = append(ids, s.ID)
	}
	current, err := shard.NewMap(m.Version, ids, m.Slots)
	if err != nil || len(m.Splits) == 0 {
		return current, err
	}
	return current.WithSplits(m.Splits)
}

// SplitEffects is what must be written together with a split record.
type SplitEffects struct {
	// Changed are the shards that become frozen or cease to be.
	Changed []Shard
	// If the split is published, Next is the new map without its placements, and the children replace the parent.
	Next     *Map
	Children []Shard
}

// EffectsOf returns the effects of storing r while the map is m. Both planes call it, so the rules are defined only here.
func EffectsOf(r SplitRecord, m *Map) (e SplitEffects, err error) {
	parent, exists := View{Wanted: m.Shards}.Shard(r.Parent)
	switch {
	case r.IsOpen() && !exists:
		return e, ErrNoShard
	case r.IsOpen() && parent.Gen != r.Gen:
		return e, &GenError{Shard: r.Parent, Expected: r.Gen, Current: parent.Gen}
	case r.Phase == backend.SplitRetiring && !slices.Contains(m.Splits, r.Split):
		if e.Next, err = m.after(r.Split); err != nil {
			return e, fmt.Errorf("publish: %w", err)
		}
		for _, id := range []uint32{r.Heir, r.Other} {
			e.Children = append(e.Children, Shard{
				ID: id, Gen: parent.Gen, NextRID: parent.NextRID,
				Replicas: slices.Clone(parent.Replicas), Standbys: slices.Clone(parent.Standbys),
			})
		}
	}
	for _, s := range m.Shards {
		isParent := s.ID == r.Parent
		if frozen := isParent && r.IsOpen(); frozen != s.Frozen && (!isParent || e.Next == nil) {
			s.Frozen = frozen
			e.Changed = append(e.Changed, s)
		}
	}
	return e, nil
}

// after returns the map that a split leads to, without placements.
func (m *Map) after(s shard.Split) (*Map, error) {
	current, err := m.ShardMap()
	if err != nil {
		return nil, err
	}
	next, err := current.Apply(s)
	if err != nil {
		return nil, err
	}
	return &Map{ClusterID: m.ClusterID, Version: next.Version(), Slots: next.Slots(), Splits: next.Splits()}, nil
}
