package eventlog

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/shard"
)

// logSet lists the event logs of one version of the shard map, in the order of a cursor's positions. It is immutable.
//
// At a split the heir continues its parent's log under the same id, so event ids and positions stay valid. The other child begins
// a branch: a new log whose jobs have their earlier events in the parent's log, the trunk. The fork is the trunk's offset at the
// split. A branch is read only once the cursor has reached the fork, which keeps each job's events in order.
type logSet struct {
	m *shard.Map
	// ids are in ascending order, and shards has the current shard of each.
	ids, shards []uint32
	// trunks has the index of each log's trunk, which is lower than its own, or noTrunk.
	trunks []int
}

const noTrunk = -1

func logsOf(m *shard.Map) logSet {
	first := m.First().Shards()
	logs := logSet{m: m, ids: m.Logs(), shards: slices.Clone(first), trunks: slices.Repeat([]int{noTrunk}, len(first))}
	for _, s := range m.Splits() {
		trunk := slices.Index(logs.shards, s.Parent)
		logs.shards[trunk] = s.Heir
		logs.shards, logs.trunks = append(logs.shards, s.Other), append(logs.trunks, trunk)
	}
	return logs
}

// LogsOfJob returns the ids of the logs that can have events of a job, newest first.
func LogsOfJob(m *shard.Map, job keys.JobRef) []uint32 {
	ids := shard.Lineage(m, m.ShardOf(job.Tenant, job.JobID))
	for i, id := range ids {
		ids[i] = m.LogOf(id)
	}
	return slices.Compact(ids)
}

// extend returns c with a position at the start of each branch that is newer than c. It needs one for each original log.
func (l logSet) extend(c Cursor) Cursor {
	c.positions = slices.Clip(c.positions)
	for i := len(c.positions); i < len(l.ids); i++ {
		c.positions = append(c.positions, position{history: c.positions[l.trunks[i]].history})
	}
	return c
}

// isOpen reports whether c has passed all events that precede the log with index i.
func (l logSet) isOpen(i int, c Cursor, heads []head) bool {
	for ; l.trunks[i] != noTrunk; i = l.trunks[i] {
		if c.positions[l.trunks[i]].offset < heads[i].fork {
			return false
		}
	}
	return true
}
