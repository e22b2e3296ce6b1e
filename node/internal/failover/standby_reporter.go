package failover

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// maxAheadMS is how far a covered time may be ahead of this node's clock. Beyond that, one of the clocks is wrong and the lag is unknown.
const maxAheadMS = 2000

// StandbyReporter implements backend.RegionReporter. Nodes broadcast their covered times instead of their lags, so the lag of a standby
// that has become unreachable keeps growing on the other nodes. The fields must be set before its first use.
type StandbyReporter struct {
	// Store and Region are this node's.
	Store, Region string
	Copier        *Copier
	Tracker       *StandbyTracker
	Shards        *shard.LiveMap
	// Stores returns all stores of the cluster.
	Stores func() []control.StoreRecord
	// Isolated reports whether this node is cut off from the home.
	Isolated func() bool
	NowMS    func() int64

	mu sync.Mutex
	// reports has the last covered times of each other store. Its values are never modified.
	reports map[string]map[uint32]int64
}

// Refresh makes Regions show a record that this node has just read, without waiting for the watch.
func (r *StandbyReporter) Refresh(_ context.Context, regions control.Regions) {
	r.Copier.Learn(regions)
}

// Broadcast sends this node's covered times to all others.
func (r *StandbyReporter) Broadcast(gossip *cluster.Gossip) {
	gossip.Broadcast(cluster.KindCovered, encodeCovered(r.Tracker.Covered()))
}

// Receive handles the Broadcast of another node.
func (r *StandbyReporter) Receive(from string, payload []byte) error {
	covered, err := decodeCovered(payload)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reports == nil {
		r.reports = map[string]map[uint32]int64{}
	}
	r.reports[from] = covered
	return nil
}

// encodeCovered encodes pairs of shard and time as unsigned varints.
func encodeCovered(covered map[uint32]int64) (payload []byte) {
	for shard, ms := range covered {
		payload = binary.AppendUvarint(binary.AppendUvarint(payload, uint64(shard)), uint64(ms))
	}
	return payload
}

func decodeCovered(payload []byte) (map[uint32]int64, error) {
	covered := map[uint32]int64{}
	for len(payload) > 0 {
		shard, n := binary.Uvarint(payload)
		if n <= 0 || shard > math.MaxUint32 {
			return nil, errors.New("decode covered times: invalid shard number")
		}
		ms, m := binary.Uvarint(payload[n:])
		if m <= 0 || ms > math.MaxInt64 {
			return nil, errors.New("decode covered times: invalid time")
		}
		covered[uint32(shard)], payload = int64(ms), payload[n+m:]
	}
	return covered, nil
}

var phases = map[control.SwitchoverPhase]carillonv1.Switchover_Phase{
	control.SwitchoverPreparing:     carillonv1.Switchover_PHASE_PREPARING,
	control.SwitchoverMovingShards:  carillonv1.Switchover_PHASE_MOVING_SHARDS,
	control.SwitchoverMovingControl: carillonv1.Switchover_PHASE_MOVING_CONTROL_PLANE,
}

// Regions describes the regions, or returns nil if the cluster has none. The caller owns the result.
func (r *StandbyReporter) Regions() *carillonv1.Regions {
	record := r.Copier.Regions()
	if record.Home == "" {
		return nil
	}
	shards := r.Shards.Shards()
	res := &carillonv1.Regions{
		Home: record.Home, Standby: record.Standby, Epoch: record.Epoch, FailoverEpoch: record.Failover.Epoch, Shards: uint32(len(shards)),
	}
	if s := record.Switchover; s != nil {
		res.Switchover = &carillonv1.Switchover{
			To: s.To, Phase: phases[s.Phase], Done: uint32(s.Done), Total: uint32(s.Total), Message: s.Message,
			StartTime: timestamppb.New(time.UnixMilli(s.StartedMS)),
		}
	}
	if saved, isFailing := r.Copier.state(); saved != nil && (isFailing || r.Isolated()) {
		res.CopyTime = timestamppb.New(time.UnixMilli(saved.TimeMS))
	}
	if record.Standby != "" {
		res.Standbys = r.standbys(record.Standby, shards)
	}
	for _, s := range res.Standbys {
		if s.Lag == nil {
			continue
		}
		if res.ShardsWithStandby++; s.Lag.AsDuration() >= res.Lag.AsDuration() {
			res.Lag = s.Lag
		}
	}
	return res
}

// standbys returns the most recent replica of each shard in a region.
func (r *StandbyReporter) standbys(region string, shards []uint32) (list []*carillonv1.Standby) {
	type report struct {
		node    string
		covered map[uint32]int64
	}
	var reports []report
	for _, s := range r.Stores() {
		if s.State != control.StoreGone && s.Locality.Region == region {
			reports = append(reports, report{s.Name, r.coveredAt(s.UUID)})
		}
	}
	nowMS := r.NowMS()
	for _, id := range slices.Sorted(slices.Values(shards)) {
		standby, newestMS := &carillonv1.Standby{Shard: id}, int64(-1)
		for _, report := range reports {
			ms, ok := report.covered[id]
			if ms > nowMS+maxAheadMS {
				ms = 0
			}
			if ok && ms > newestMS {
				standby.Node, newestMS = report.node, ms
			}
		}
		if newestMS > 0 {
			standby.Lag = durationpb.New(time.Duration(max(0, nowMS-newestMS)) * time.Millisecond)
		}
		list = append(list, standby)
	}
	return list
}

func (r *StandbyReporter) coveredAt(store string) map[uint32]int64 {
	if store == r.Store {
		return r.Tracker.Covered()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reports[store]
}
