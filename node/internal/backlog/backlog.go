// Package backlog describes the due jobs that a node has not started. The dispatcher reports them, and status, metrics and admission
// control read them. The package has no clock and no locks.
package backlog

import (
	"cmp"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Reporter describes the shards that a node leads. Its methods are safe for concurrent use.
type Reporter interface {
	// Timers counts, by shard, the due jobs that are still stored as timers.
	Timers() map[uint32]Timers
	// TimersOf returns how many of them belong to a tenant.
	TimersOf(tenant string) int64
	// OldestTimers returns, by queue, since when the first of them has waited for a worker. Like query.OldestReady, it skips tenants that
	// are paused or rate limited.
	OldestTimers() map[string]int64
	// Late returns the jobs that wait because the node is the bottleneck, whether they are timers or ready rows.
	Late() Late
}

// Timers counts the due jobs of a shard that are still stored as timers. The shard's meta row counts OneShots as waiting, Retries as
// retrying, and Recurring not at all.
type Timers struct{ OneShots, Retries, Recurring int64 }

// Total returns the number of all kinds.
func (t Timers) Total() int64 { return t.OneShots + t.Retries + t.Recurring }

// CountAsReady corrects the counts in a copy of the shard's meta row, which may be slightly newer than t.
func (t Timers) CountAsReady(meta *storagev1.Meta) {
	oneShots, retries := min(uint64(t.OneShots), meta.Waiting), min(uint64(t.Retries), meta.Retrying)
	meta.Waiting -= oneShots
	meta.Retrying -= retries
	meta.Suspended = min(meta.Suspended, meta.Retrying) // t does not say which of the retries are sleeps that have ended
	meta.Ready += oneShots + retries + uint64(t.Recurring)
}

// Late describes the jobs with which a node is behind. It is zero if the node keeps up.
type Late struct {
	Jobs int64
	// OldestMS is the earliest due time.
	OldestMS int64
	// IsPartial means that there are more jobs, which the node has not read yet.
	IsPartial bool
}

// Add adds the late jobs of another shard or queue.
func (l *Late) Add(other Late) {
	if other.OldestMS != 0 {
		*l = Late{l.Jobs + other.Jobs, min(cmp.Or(l.OldestMS, other.OldestMS), other.OldestMS), l.IsPartial || other.IsPartial}
	}
}
