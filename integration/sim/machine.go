package sim

import (
	"github.com/carillon-scheduler/carillon/fsm"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// machine wraps a shard's state machine on one node. It passes every entry to the model, and plants the faults for which the
// state machine has no switch.
type machine struct {
	n     *node
	shard uint32
	inner *fsm.Machine
}

func (m *machine) Apply(s fsm.State, index uint64, e *storagev1.Entry) ([]fsm.Result, fsm.Effects) {
	entry := e
	faults := &m.n.c.cfg.Faults
	if faults.StaleTokenAccepted {
		entry = freshTokens(s, e)
	}
	if faults.PermitsOutliveLimits {
		entry = sameEra(entry)
	}
	results, effects := m.inner.Apply(s, index, entry)
	meta := m.inner.Meta()
	if faults.LowWaterAhead && meta.LowWaterMs > 0 {
		meta.LowWaterMs = meta.ClockMs + 1000
		setMeta(s, meta)
	}
	if faults.LeasesExpireInOutage {
		meta.LeaderSinceMs = 0
		setMeta(s, meta)
	}
	if m.n.failed {
		return results, effects // the disk has failed, so the node discards these results
	}
	for _, cmd := range e.Commands {
		m.n.placed[cmd] = index
	}
	m.n.c.model.applied(m, s, index, e, results)
	return results, effects
}

func setMeta(s fsm.State, meta *storagev1.Meta) {
	value, err := meta.MarshalVT()
	if err != nil {
		panic(err) // cannot happen: the row has just been decoded
	}
	s.Set(fsm.MetaKey(), value)
}

// freshTokens plants the fault StaleTokenAccepted. It returns a copy of e in which each completion carries its execution's
// current fencing token.
func freshTokens(s fsm.State, e *storagev1.Entry) *storagev1.Entry {
	e = e.CloneVT()
	for _, cmd := range e.Commands {
		for _, item := range cmd.GetCompletions().GetItems() {
			if live, _, ok := fsm.Find(s, item.ExecutionId); ok && live.Fencing != 0 {
				item.Fencing = live.Fencing
			}
		}
	}
	return e
}

// sameEra plants the fault PermitsOutliveLimits. It returns a copy of e in which all queue limits have the same generation
// (Era), so that old permits stay valid.
func sameEra(e *storagev1.Entry) *storagev1.Entry {
	e = e.CloneVT()
	for _, cmd := range e.Commands {
		if l := cmd.GetPutQueue().GetLimits(); l != nil {
			l.Era = 1
		}
	}
	return e
}
