package sim

import (
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/shard"
)

// divide gives each child of a split its part of the parent's model, so that every check continues across the split. It goes by the
// slots of the jobs, and never looks at how the rows were divided.
func (m *model) divide(split shard.Split) {
	parent := m.shards[split.Parent]
	for _, child := range []uint32{split.Heir, split.Other} {
		m.shards[child] = parent.part(func(jobID string) bool { return split.ChildOf(parent.jobs[jobID].slot) == child })
		m.limits.inherit(split.Parent, child)
	}
	heir := m.shards[split.Heir]
	heir.offset, heir.audit = parent.offset, parent.audit
}

// part returns the model of a child that owns some of the shard's jobs, without events and audit records.
func (s *shardModel) part(owns func(jobID string) bool) *shardModel {
	ownsExecution := func(id keys.Identity) bool { return owns(id.JobID) }
	child := &shardModel{
		index: s.index, term: s.term, since: s.since, clockMS: s.clockMS, fencing: s.fencing, level: s.level,
		backlogs: slices.Clone(s.backlogs),
		jobs:     entriesWith(s.jobs, owns), series: entriesWith(s.series, owns), executions: entriesWith(s.executions, ownsExecution),
		leases: map[uint64]*lease{}, limits: shardLimits{set: s.limits.set, running: map[keyName]int{}},
		queues: maps.Clone(s.queues), tasks: map[string]*filterTask{}, audit: map[string]auditRecord{},
		// These are only looked up, so the entries of the other child do no harm.
		receipts: maps.Clone(s.receipts), keyHolders: maps.Clone(s.keyHolders), revived: maps.Clone(s.revived),
	}
	for _, x := range child.executions {
		if l := s.leases[x.token]; l != nil {
			// The child gets a copy, because a new leader of the sealed parent would otherwise postpone the child's lease.
			inherited := *l
			if child.leases[x.token] = &inherited; l.queue {
				child.limits.running[l.key]++
			}
		}
	}
	for id, t := range s.tasks {
		part := *t
		part.jobs, part.executions = itemsWith(t.jobs, owns), itemsWith(t.executions, ownsExecution)
		child.tasks[id] = &part
	}
	return child
}

// inherit makes a parent's recent starts count against a child. A rate per fairness key applies to each child separately.
func (l *modelLimits) inherit(parent, child uint32) {
	for name, p := range maps.Clone(l.paces) {
		if p.lastMS[child] = p.lastMS[parent]; name.shard == parent {
			name.shard = child
			l.paces[name] = &pace{slices.Clone(p.startsMS), maps.Clone(p.lastMS)}
		}
	}
}

func entriesWith[K comparable, V any](all map[K]V, keep func(K) bool) map[K]V {
	kept := maps.Clone(all)
	maps.DeleteFunc(kept, func(key K, _ V) bool { return !keep(key) })
	return kept
}

func itemsWith[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(item T) bool { return !keep(item) })
}
