package control

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// RegionsRecord is the key of the record that holds Regions as JSON.
const RegionsRecord = "regions"

const keyRegions = keyRecords + RegionsRecord

// Regions says where a cluster's votes and standbys belong. The zero value is a cluster without regions.
type Regions struct {
	// Home has every vote, or is receiving them in a switchover. Standby may be empty.
	Home    string `json:"home"`
	Standby string `json:"standby,omitempty"`
	// Epoch starts at 1, and rises whenever Home changes.
	Epoch uint64 `json:"epoch"`
	// Failover identifies the last forced failover.
	Failover Failover `json:"failover,omitzero"`
	// Switchover is set while one is running.
	Switchover *Switchover `json:"switchover,omitempty"`
	// SwitchedMS is when the last switchover ended. The former voters stay as standbys until it is cleared, a day later.
	SwitchedMS int64 `json:"switched_ms,omitempty"`
	// Revision is the record's revision, or 0 if the cluster has none.
	Revision int64 `json:"-"`
}

// IsSet reports whether the cluster has regions.
func (r Regions) IsSet() bool { return r.Home != "" }

// IsHome reports whether a node may have votes. Without regions, every node may.
func (r Regions) IsHome(l Locality) bool { return !r.IsSet() || l.Region == r.Home }

// IsStandby reports whether a node is in the standby region.
func (r Regions) IsStandby(l Locality) bool { return r.Standby != "" && l.Region == r.Standby }

// MayLackHome reports whether a node in a region must be prepared to lose the votes: the region is not the home, or the home is
// moving.
func (r Regions) MayLackHome(region string) bool {
	return r.IsSet() && (region != r.Home || r.Switchover != nil)
}

// phase returns the phase of the running switchover, or "".
func (r Regions) phase() SwitchoverPhase {
	if r.Switchover == nil {
		return ""
	}
	return r.Switchover.Phase
}

// standbyRange returns how many standbys a shard needs, and how many it may keep.
func (r Regions) standbyRange() (least, most int) {
	switch {
	case r.Standby == "":
		return 0, 0
	case r.phase() == SwitchoverPreparing:
		return MaxReplicas, MaxReplicas
	case r.Switchover != nil, r.SwitchedMS != 0:
		return 1, MaxReplicas
	}
	return 1, 1
}

// RegionsWatcher follows RegionsRecord. Etcd and MemoryPlane implement it.
type RegionsWatcher interface {
	// WatchRegions calls fn with the record if it exists, and then after each change. When ctx ends, it returns ctx's error. fn must
	// neither block nor call the plane.
	WatchRegions(ctx context.Context, fn func(Regions)) error
}

// WatchRegions implements RegionsWatcher.
func (p *Etcd) WatchRegions(ctx context.Context, fn func(Regions)) error {
	return p.follow(ctx, keyRegions, func(kv *mvccpb.KeyValue) error {
		r, err := decodeRegionsKey(kv)
		if err == nil {
			fn(r)
		}
		return err
	}, removedByHand)
}

// WatchRegions implements RegionsWatcher.
func (p *MemoryPlane) WatchRegions(ctx context.Context, fn func(Regions)) error {
	return p.m.watch(ctx, &memoryWatcher{regions: fn})
}

// GetRegions reads RegionsRecord. Errors: ErrUnavailable.
func GetRegions(ctx context.Context, p RecordReader) (Regions, error) {
	record, err := p.GetRecord(ctx, RegionsRecord)
	if err != nil {
		return Regions{}, err
	}
	return decodeRegions(record)
}

func decodeRegionsKey(kv *mvccpb.KeyValue) (Regions, error) {
	return decodeRegions(Record{Value: kv.Value, Revision: kv.ModRevision})
}

func decodeRegions(record Record) (Regions, error) {
	if record.Revision == 0 {
		return Regions{}, nil
	}
	regions := Regions{Revision: record.Revision}
	if err := decodeJSON(keyRegions, record.Value, &regions); err != nil {
		return Regions{}, err
	}
	return regions, nil
}

// PutRegions stores r if r.Revision is still the record's revision. Errors: ErrRecordChanged, ErrUnavailable.
func PutRegions(ctx context.Context, p RecordPlane, r Regions) error {
	_, err := p.PutRecord(ctx, Record{Key: RegionsRecord, Value: []byte(encodeJSON(r)), Revision: r.Revision})
	return err
}

// Failover identifies a forced failover. Nodes connect to each other only if they agree on it. The zero value stands for none.
type Failover struct {
	// Epoch is the region epoch that the failover began, and ID is random.
	Epoch uint64 `json:"epoch"`
	ID    string `json:"id"`
}

// Switchover is the progress of a planned move of the home.
type Switchover struct {
	To        string          `json:"to"`
	Phase     SwitchoverPhase `json:"phase"`
	StartedMS int64           `json:"started_ms"`
	// Done and Total count the shards or votes of the phase, and Message says what it is waiting for.
	Done    int    `json:"done,omitempty"`
	Total   int    `json:"total,omitempty"`
	Message string `json:"message,omitempty"`
}

// SwitchoverPhase is a step of a switchover. The control plane stores these values.
type SwitchoverPhase string

// The phases of a switchover, in order. Regions.Home changes when the first ends.
const (
	SwitchoverPreparing     SwitchoverPhase = "preparing"
	SwitchoverMovingShards  SwitchoverPhase = "moving-shards"
	SwitchoverMovingControl SwitchoverPhase = "moving-control-plane"
)
