package failover

import (
	"errors"
	"maps"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Report describes one node to a failover.
type Report struct {
	Node Node `json:"node"`
	Inventory
	// Running is the node's unfinished attempt, and Last its last finished one. Either may be nil.
	Running *Record `json:"running,omitempty"`
	Last    *Record `json:"last,omitempty"`
	// IsRequested reports whether the operator has asked for Running recently, and since the node last opened.
	IsRequested bool `json:"requested,omitempty"`
	// Problem says why the node's last step failed.
	Problem string `json:"problem,omitempty"`
}

// Inventory is what a node has and sees.
type Inventory struct {
	// Regions and Stores are from its copy of the control plane, which has the given time and revision. They are zero without one.
	Regions   control.Regions       `json:"regions"`
	Stores    []control.StoreRecord `json:"stores"`
	ControlMS int64                 `json:"control_ms"`
	Revision  int64                 `json:"revision"`
	// ArchiveTo is where that copy says that the cluster archives, or "".
	ArchiveTo string `json:"archive_to,omitempty"`
	// Map is the encoded shard map, or nil.
	Map      []byte    `json:"map"`
	Replicas []Replica `json:"replicas"`
	// Health is zero unless the node is serving.
	Health Health `json:"health"`
}

// Health says how much of the cluster works, as one node sees it.
type Health struct {
	// HasQuorum reports whether the control plane responds.
	HasQuorum bool `json:"quorum"`
	// Led counts the shards that the node leads, and Leaderless those of which it knows no leader.
	Led        int `json:"led"`
	Leaderless int `json:"leaderless"`
	// Awaited names the nodes that have yet to register their shards.
	Awaited []string `json:"awaited"`
}

func (h Health) isComplete() bool { return h.HasQuorum && h.Leaderless == 0 && len(h.Awaited) == 0 }

// Replica describes a replica that has rows.
type Replica struct {
	Shard uint32 `json:"shard"`
	// Term and Index identify its last entry.
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
	// PointMS is its recovery point: it has every write that was acknowledged before that time.
	PointMS      int64 `json:"point_ms"`
	InQuarantine bool  `json:"quarantine,omitempty"`
	// Derived has the shards into which an uncommitted attempt has divided the replica, in order.
	Derived []uint32 `json:"derived,omitempty"`
	// Birth is the split that created the shard, and Seal the one that has ended it.
	Birth   shard.Split   `json:"birth,omitzero"`
	Seal    shard.Split   `json:"seal,omitzero"`
	History uint64        `json:"history,omitempty"`
	Fork    recovery.Fork `json:"fork,omitzero"`
}

// ReadInventory describes a store, or a snapshot of a running one. coveredMS has covered times that are newer than the saved ones,
// and may be nil.
func ReadInventory(source store.Source, coveredMS map[uint32]int64) (Inventory, error) {
	inv, err := readInventory(source, coveredMS)
	if errors.Is(err, store.ErrReplaced) { // replicas receive their copies while the operator waits for a failover to finish
		return inv, &shard.Unavailable{Reason: "the node is installing a copy of a shard", RetryAfter: time.Second}
	}
	return inv, err
}

func readInventory(source store.Source, coveredMS map[uint32]int64) (inv Inventory, err error) {
	saved, err := LoadCopy(source)
	if err != nil {
		return inv, err
	}
	m, err := hosted.LoadMap(source)
	if err != nil {
		return inv, err
	}
	if saved == nil {
		saved = &ControlCopy{}
	}
	nowMS := time.Now().UnixMilli()
	maps.DeleteFunc(saved.CoveredMS, func(_ uint32, ms int64) bool { return ms > nowMS }) // the clock has been set back since
	inv = Inventory{Regions: saved.Regions, Stores: saved.Stores, ControlMS: saved.TimeMS, Revision: saved.Revision}
	inv.ArchiveTo = recovery.ArchivingOf(saved.Records, saved.Archive)
	if saved.Map != nil && (m == nil || saved.Map.Version > m.Version()) {
		if m, err = saved.Map.ShardMap(); err != nil {
			return inv, err
		}
	}
	if m != nil {
		inv.Map = m.Encode()
	}
	tails, err := replica.ReadLogTails(source)
	for i := 0; err == nil && i < len(tails); i++ {
		id, reader := tails[i].Shard, store.NewReader(source, tails[i].Shard)
		err = shard.Decode(id, reader, func(r rows.Reader) error {
			inv.Replicas = append(inv.Replicas, describe(tails[i], rows.ReadMeta(r), max(saved.CoveredMS[id], coveredMS[id])))
			return reader.Err()
		})
	}
	return inv, err
}

func describe(tail replica.LogTail, meta *storagev1.Meta, coveredMS int64) Replica {
	r := Replica{
		Shard: tail.Shard, Term: tail.Term, Index: tail.Index, History: meta.History, Fork: recovery.ForkOf(meta),
		InQuarantine: meta.Quarantine != nil,
		// A committed entry follows everything that was acknowledged before it was stamped.
		PointMS: meta.ClockMs,
	}
	if meta.Birth != nil {
		r.Birth = split.FromMessage(meta.Birth)
	}
	if meta.Seal != nil {
		r.Seal = split.FromMessage(meta.Split)
	} else { // a sealed parent can be up to date while its children take writes
		r.PointMS = max(r.PointMS, coveredMS)
	}
	if r.InQuarantine { // it still lacks what that recovery lost
		r.PointMS = min(r.PointMS, meta.Quarantine.BackupMs)
	}
	return r
}
