package control

import "context"

// RegionsRecord is the key of the record that holds Regions as JSON.
const RegionsRecord = "regions"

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

// SwitchoverPhaseOf returns the phase of the running switchover, or "".
func SwitchoverPhaseOf(r Regions) SwitchoverPhase {
	if r.Switchover == nil {
		return ""
	}
	return r.Switchover.Phase
}

// GetRegions reads RegionsRecord. Errors: ErrUnavailable.
func GetRegions(ctx context.Context, p RecordReader) (Regions, error) {
	record, err := p.GetRecord(ctx, RegionsRecord)
	if err != nil {
		return Regions{}, err
	}
	return DecodeRegions(record)
}

// DecodeRegions decodes RegionsRecord. It returns the zero value if the record does not exist.
func DecodeRegions(record Record) (Regions, error) {
	if record.Revision == 0 {
		return Regions{}, nil
	}
	regions := Regions{Revision: record.Revision}
	if err := DecodeJSON(RecordPrefix+RegionsRecord, record.Value, &regions); err != nil {
		return Regions{}, err
	}
	return regions, nil
}

// PutRegions stores r if r.Revision is still the record's revision. Errors: ErrRecordChanged, ErrUnavailable.
func PutRegions(ctx context.Context, p RecordPlane, r Regions) error {
	_, err := p.PutRecord(ctx, Record{Key: RegionsRecord, Value: []byte(EncodeJSON(r)), Revision: r.Revision})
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

// SwitchingTo returns the record after a request to move the home to a region, which must be r.Home or r.Standby.
//
// Before the commit, naming the home cancels the switchover. After it, naming the old home commits again at once: the shards still
// have their replicas there, and preparing would first finish the move that is to be undone.
func (r Regions) SwitchingTo(to string, nowMS int64) Regions {
	switch {
	case to == r.Home && SwitchoverPhaseOf(r) == SwitchoverPreparing:
		r.Switchover = nil
	case to == r.Home, SwitchoverPhaseOf(r) == SwitchoverPreparing:
	case r.Switchover == nil:
		r.Switchover = &Switchover{To: to, Phase: SwitchoverPreparing, StartedMS: nowMS}
	default:
		r = SwapRegions(r)
		r.Switchover = &Switchover{To: to, Phase: SwitchoverMovingShards, StartedMS: nowMS}
	}
	return r
}

// SwapRegions makes the standby region the home, in a new epoch.
func SwapRegions(r Regions) Regions {
	r.Home, r.Standby, r.Epoch = r.Standby, r.Home, r.Epoch+1
	return r
}
