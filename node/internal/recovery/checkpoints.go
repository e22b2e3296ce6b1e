package recovery

import (
	"cmp"
	"maps"
	"math"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// Carry returns what a consumer's checkpoint becomes after a recovery, and whether events that it had not read are lost.
type Carry func(checkpoint string) (carried string, hasGap bool)

// EndOfLogs returns the cursor after the last event of a cluster whose shards have these meta rows.
func EndOfLogs(clusterID string, metas map[uint32]*storagev1.Meta) eventlog.Cursor {
	byLog := map[uint32]*storagev1.Meta{}
	for id, meta := range metas {
		byLog[cmp.Or(meta.EventLog, id)] = meta
	}
	var ordered []*storagev1.Meta
	for _, log := range slices.Sorted(maps.Keys(byLog)) {
		ordered = append(ordered, byLog[log])
	}
	return eventlog.End(clusterID, ordered)
}

// CarryToRegistry moves checkpoints to the history of a registry. histories has the one that each shard of m had before. It caps no
// position, because only the node that registers a shard knows where its event log ends.
func CarryToRegistry(m *shard.Map, oldCluster string, histories map[uint32]uint64, newCluster string, history uint64) Carry {
	before, after := map[uint32]*storagev1.Meta{}, map[uint32]*storagev1.Meta{}
	for _, id := range m.Shards() {
		before[id] = &storagev1.Meta{EventLog: m.LogOf(id), History: histories[id]}
		after[id] = &storagev1.Meta{EventLog: m.LogOf(id), History: history, EventOffset: math.MaxUint64}
	}
	oldEnd, newEnd := EndOfLogs(oldCluster, before), EndOfLogs(newCluster, after)
	return func(checkpoint string) (string, bool) { return eventlog.Continue(checkpoint, oldEnd, newEnd) }
}
