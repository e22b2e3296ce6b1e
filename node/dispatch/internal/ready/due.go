package ready

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

// admitChunk is the most timers of a shard that enter the index in one critical section.
const admitChunk = 2048

// Admit offers the next jobs that have fallen due, under the ready keys that they would get.
func (ix *Index) Admit(sh *Shard) {
	for n := 0; n < admitChunk && sh.timers.Arrived() != nil; n++ {
		t := sh.timers.Arrived()
		if t.ReadyKey == nil {
			sh.timers.Admit(t, false)
			continue
		}
		ref := sh.refOf(t)
		sh.timers.Admit(t, !sh.settings.mayPause(&ref, t.Kind()))
		lvl, e := ix.levelFor(sh, ref.Queue, ref.Priority), entryOf(&ref)
		lvl.count(ref.Tenant, ref.FairnessKey, 1)
		e.timer = t
		ix.insert(lvl, e)
	}
}

// refOf is t.Ref, but allocates no names for consecutive timers of one flow.
func (sh *Shard) refOf(t *timers.Timer) fsm.ReadyRef {
	ref := &sh.lastDue
	if n := flowLen(ref); ref.Key != nil && bytes.HasPrefix(t.ReadyKey, ref.Key[:n]) {
		ref.Key, ref.NominalMS, ref.LeaseBytes, ref.UnblockedMS = t.ReadyKey, nominalOf(t.ReadyKey, n), int(t.LeaseBytes), t.UnblockedMS()
	} else {
		*ref = t.Ref()
	}
	return *ref
}

// RemoveDue withdraws the job of a timer that has left the due set, if it has one.
func (ix *Index) RemoveDue(sh *Shard, t *timers.Timer) {
	if t.ReadyKey != nil {
		ref := sh.refOf(t)
		if lvl := sh.levelOf(&ref); lvl != nil {
			lvl.count(ref.Tenant, ref.FairnessKey, -1)
			ix.remove(lvl, &ref)
		}
	}
}

// Spilled records that a job of the due set is now a ready row. It keeps its position.
func (sh *Shard) Spilled(ref *fsm.ReadyRef) {
	if sh.leavesToCensus(ref.Key, true) {
		if lvl := sh.levelOf(ref); lvl != nil {
			lvl.count(ref.Tenant, ref.FairnessKey, -1)
		}
	}
}

// PicksTimers reports whether the shard's claims can name timers.
func (sh *Shard) PicksTimers() bool { return sh.settings.level >= fsm.TimerPickLevel }

// mayPause reports whether a pause could apply to a due job. Its timer must then fire, because that is how a recurring job comes under the
// pause's catch-up policy.
func (s *Settings) mayPause(ref *fsm.ReadyRef, kind fsm.TimerKind) bool {
	return s.pausedQueues[ref.Queue] || s.pausedTenants[ref.Tenant] ||
		kind == fsm.TimerRecurring && (s.ruleTenants[""] || s.ruleTenants[ref.Tenant])
}

// firePaused must be called after a shard's pauses change.
func (sh *Shard) firePaused() {
	sh.timers.Expedite(func(t *timers.Timer) bool {
		if t.Kind() != fsm.TimerRecurring {
			return false
		}
		ref := t.Ref()
		return sh.settings.mayPause(&ref, t.Kind())
	})
}
