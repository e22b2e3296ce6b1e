package sim

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// machine wraps a shard's state machine on one node. It passes every entry to the model, and plants the faults for which the
// state machine has no switch.
type machine struct {
	n     *node
	shard uint32
	inner *fsm.Machine
}

// Meta lets the replica follow a split.
func (m *machine) Meta() *storagev1.Meta { return m.inner.Meta() }

func (m *machine) Apply(s rows.State, index uint64, e *storagev1.Entry) ([]result.Result, result.Effects) {
	faults := &m.n.c.cfg.Faults
	results, effects := m.inner.Apply(faults.hideRows(s, e), index, faults.alter(s, e))
	meta := m.inner.Meta()
	for i, cmd := range e.Commands {
		if cmd.RequestId == damageRequest && results[i].Refusal == nil {
			damage(s, meta, index)
		}
	}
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

func setMeta(s rows.State, meta *storagev1.Meta) {
	value, err := meta.MarshalVT()
	if err != nil {
		panic(err) // cannot happen: the row has just been decoded
	}
	s.Set(keys.Meta(), value)
}

// alter plants the faults that make the state machine ignore a field. It returns e, or a copy in which that field is changed.
func (f *Faults) alter(s rows.State, e *storagev1.Entry) *storagev1.Entry {
	if *f == (Faults{}) {
		return e
	}
	e = e.CloneVT()
	for _, cmd := range e.Commands {
		if f.StaleTokenAccepted {
			for _, item := range cmd.GetCompletions().GetItems() {
				if live, _, ok := query.Find(s, item.ExecutionId); ok && live.Fencing != 0 {
					item.Fencing = live.Fencing
				}
			}
		}
		f.alterJournals(cmd)
		if f.KeyedReceiptLost {
			for _, item := range cmd.GetCreateJobs().GetItems() {
				item.IdempotencyKey = ""
			}
		}
		for _, item := range cmd.GetCreateJobs().GetItems() {
			f.alterTemplate(item.Template)
		}
		if f.RequeueRepeatsItems && cmd.RequeueDead != nil {
			forgetSuccesses(s)
		}
		if l := cmd.GetPutQueue().GetLimits(); l != nil && f.PermitsOutliveLimits {
			l.Era = 1
		}
		if a := cmd.Advance; a != nil && f.backlogIgnored {
			a.Defers = false
		}
		if q := cmd.PutQueue; q != nil && f.QueueTimeoutIgnored {
			q.AttemptTimeoutMs = 0
		}
	}
	return e
}

func (f *Faults) alterJournals(cmd *storagev1.Command) {
	for _, w := range cmd.GetJournalWrites().GetItems() {
		if f.stepResultLost {
			w.Value = nil
		}
	}
	for _, c := range cmd.GetCompletions().GetItems() {
		c.AwaitsAll = c.AwaitsAll && !f.gatherEndsEarly
	}
}

func (f *Faults) alterTemplate(t *storagev1.Template) {
	if f.SequenceIgnored {
		t.Sequence = nil
	}
	if f.LastStepLost && len(t.Steps) > 0 {
		t.Steps = t.Steps[:len(t.Steps)-1]
	}
	for _, step := range t.Steps {
		if f.StepOrderIgnored && len(step.After) > 1 {
			step.After, step.PayloadFrom = step.After[:1], nil
		}
		if f.ParallelismIgnored {
			step.Parallelism = 0
		}
	}
}

// forgetSuccesses marks the ended items of all fan-outs as failed.
func forgetSuccesses(s rows.State) {
	var rowKeys, values [][]byte
	s.Scan([]byte{keys.KindStep}, []byte{keys.KindStep + 1}, func(key, value []byte) bool {
		if e := new(storagev1.Execution); bytes.Contains(key, []byte(".charge.")) && e.UnmarshalVT(value) == nil {
			e.State = storagev1.ExecutionState_EXECUTION_STATE_DEAD
			value, _ = e.MarshalVT() // it has just been decoded
			rowKeys, values = append(rowKeys, bytes.Clone(key)), append(values, value)
		}
		return true
	})
	for i, key := range rowKeys {
		s.Set(key, values[i])
	}
}

// hideRows plants the faults that make a command overlook one kind of row. It leaves entries with several commands alone, so that
// no other command is affected.
func (f *Faults) hideRows(s rows.State, e *storagev1.Entry) rows.State {
	if len(e.Commands) != 1 {
		return s
	}
	switch cmd := e.Commands[0]; {
	case f.KeyHolderMissed && slices.ContainsFunc(cmd.GetCreateJobs().GetItems(), spec.IsKeyed):
		return blindState{s, keys.KindJob}
	case f.TaskSkipsLeases && cmd.StepTask != nil:
		return blindState{s, keys.KindLeased}
	case f.ReleaseSkipsReady && cmd.ReleaseQuarantine != nil:
		return blindState{s, keys.KindReady}
	}
	return s
}

// blindState is a state whose scans find no rows of one kind.
type blindState struct {
	rows.State
	kind byte
}

func (s blindState) Scan(start, end []byte, fn func(key, value []byte) bool) {
	if !bytes.HasPrefix(start, []byte{s.kind}) {
		s.State.Scan(start, end, fn)
	}
}
