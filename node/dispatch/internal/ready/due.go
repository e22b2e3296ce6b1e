package ready

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

const (
	// admitChunk is the most timers of a shard that become due in one critical section.
	admitChunk = 2048
	// maxUntallied bounds the flows whose changes are not in Shard.waiting yet.
	maxUntallied = 2048
)

// Admit offers the next jobs that have fallen due.
func (sh *Shard) Admit() {
	sh.timers.Admit(admitChunk, sh.settings.mayPause)
	sh.SyncDue()
}

// SyncDue must be called after due timers have been added or removed, before the lock is released or anything is picked.
func (sh *Shard) SyncDue() {
	sh.timers.Changes(func(due *timers.Flow, added int, isFirstChanged bool) {
		lvl := sh.levelFor(due.Queue, due.Rank)
		lvl.dueJobs += added
		lvl.depth = max(0, lvl.depth+int64(added))
		lvl.countExecutions(added)
		if isFirstChanged {
			lvl.updateDue(due)
		}
		lvl.dropIfEmpty()
	})
	if sh.timers.Untallied() > maxUntallied {
		sh.tally()
	}
}

// tally returns the shard's counts by tenant and key, after adding the latest changes to its due timers.
func (sh *Shard) tally() *Backlog {
	sh.timers.Tally(func(f *timers.Flow, added int) { sh.waiting.Add(f.Queue, f.Tenant, f.FairnessKey, int64(added)) })
	return &sh.waiting
}

// updateDue offers the due timers of a flow, or leaves them for a later load to find.
func (lvl *Level) updateDue(due *timers.Flow) {
	f := lvl.flows[due.Prefix]
	if f == nil {
		if due.Len() == 0 || lvl.skipIfPaused(due.Tenant) {
			return
		}
		if f = lvl.admitFlow(due.Tenant, due.Prefix); f == nil {
			lvl.load.noteSkippedFlow(due.Prefix)
			return
		}
	}
	f.due = due
	lvl.updateFlow(f)
}

// mayPause reports whether a pause could apply to a due job. Its timer must then fire, because that is how a recurring job comes under the
// pause's catch-up policy.
func (s *Settings) mayPause(f *timers.Flow, kind keys.TimerKind) bool {
	return s.pausedQueues[f.Queue] || s.pausedTenants[f.Tenant] ||
		kind == keys.TimerRecurring && (s.ruleTenants[""] || s.ruleTenants[f.Tenant])
}

// firePaused must be called after a shard's pauses change.
func (sh *Shard) firePaused() {
	sh.timers.Expedite(func(f *timers.Flow, kind keys.TimerKind) bool {
		return kind == keys.TimerRecurring && sh.settings.mayPause(f, kind)
	})
}
