package sim

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maintainEvery is the longest time between two rounds of a leader's maintenance. It is shorter than in production, as is
// eventsMaxAgeMS, because a run lasts only seconds.
const (
	maintainEvery  = 2 * second
	eventsMaxAgeMS = 5000
)

// upgrade simulates the end of a rolling upgrade. Each leader notices it in its own time, so the shards differ for a while.
func (c *cluster) upgrade() {
	if c.level == bound.MaxLevel {
		return
	}
	c.after(c.between(2*second, 6*second), func() {
		c.level = bound.MaxLevel
		c.logf("every node supports level %d", c.level)
	})
}

// atLevel reports whether every shard has reached a level. As in package rpc, its features may be used only then.
func (c *cluster) atLevel(level uint32) bool {
	for _, shard := range c.shardIDs() { // without the parents of splits, whose level is no longer raised
		if c.model.shards[shard].level < level {
			return false
		}
	}
	return true
}

// raised records a shard's new level.
func (in *entry) raised(cmd *storagev1.RaiseLevel) {
	if cmd.GetLevel() > in.s.level {
		if in.s.level = cmd.Level; len(in.s.jobs) > 0 {
			in.c.count(LevelRaised)
		}
	}
}

// maintain raises the shard's level, removes expired rows, stores figures and counts the usage of tenants with a new quota, and then
// schedules itself again.
func (l *leadership) maintain() {
	if !l.current() {
		return
	}
	c, r := l.n.c, l.n.rows(l.shard)
	l.n.after(c.between(maintainEvery/2, maintainEvery), l.maintain)
	propose := func(cmd *storagev1.Command) {
		if l.current() && r.Err() == nil {
			l.propose(cmd, func(result.Result, error) {}) // The next round repeats what has failed.
		}
	}
	if c.level > bound.BaseLevel && rows.ReadMeta(r).GetLevel() < c.level {
		propose(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: c.level}})
	}
	if !l.quarantined && rows.HousekeepDue(r, l.n.clockMS(), eventsMaxAgeMS) {
		propose(&storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: uint32(c.between(1, 500)), EventsMaxAgeMs: eventsMaxAgeMS}})
	}
	if !l.quarantined && !c.cfg.Quiet && !c.runsOldRelease() { // the figures are at risk only from faults
		l.storeFigures(propose)
	}
	if usage := permits.UsageBefore(r, always); len(usage.GetItems()) > 0 {
		// Other entries are applied while a real node counts.
		l.n.after(c.between(millisecond, 300*millisecond), func() { propose(&storagev1.Command{CountUsage: usage}) })
	}
}
