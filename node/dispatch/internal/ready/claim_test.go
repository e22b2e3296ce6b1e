package ready

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/permits"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// addDue offers a due job of queue q, tenant t and fairness key k.
func (m *model) addDue(id string) (*timers.Timer, *storagev1.Execution) {
	e := &storagev1.Execution{
		Tenant: "t", JobId: id, Incarnation: 1, NominalMs: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{Queue: "q", FairnessKey: "k"},
	}
	timer := timers.NewAt(append([]byte{fsm.KindJob}, id...), 1, fsm.TimerWork{ReadyKey: fsm.ReadyKey(e), CanWait: true})
	m.sh.timers.Limits = timers.Limits{Waiting: 10, Urgent: 10}
	m.sh.timers.Expect(timer, start)
	m.ix.Admit(m.sh)
	return timer, e
}

func TestACancelledPickFreesTheSlotOfItsKey(t *testing.T) {
	m := newModel(t, 0)
	limits := map[permits.Name]*storagev1.Limits{permits.Queue("q"): {KeyConcurrency: 2}}
	m.ix.SetSettings(m.sh, Settings{level: fsm.TimerPickLevel, limits: permits.Read(m, limits)})
	cancelled, _ := m.addDue("a")
	fired, lease := m.addDue("b")
	m.addDue("c")
	claim := m.take(m.sh.queues["q"], 3)
	for _, timer := range []*timers.Timer{cancelled, fired} {
		m.sh.timers.Remove(timer)
		m.ix.RemoveDue(m.sh, timer)
	}
	m.sh.permits.CountRunning("q", "t", "k", 1)
	m.ix.Claimed(claim, []*storagev1.Execution{lease})
	if next := m.take(m.sh.queues["q"], 3); len(next.picks) != 1 {
		t.Errorf("the next claim has %d picks, want 1", len(next.picks))
	}
}

func TestACensusCountsAPickedDueJobOnce(t *testing.T) {
	for _, level := range []uint32{fsm.TimerPickLevel - 1, fsm.TimerPickLevel} {
		m := newModel(t, 0)
		m.ix.SetSettings(m.sh, Settings{level: level})
		m.sh.census = &census{from: []byte{fsm.KindReady}}
		m.addDue("a")
		m.take(m.sh.queues["q"], 1)
		if _, err := m.ix.EndCount(m.sh, m.sh.BeginCount()); err != nil {
			t.Fatal(err)
		}
		if n := m.sh.waiting.ByKey.All; n != 1 {
			t.Errorf("at level %d, %d jobs are counted, want 1", level, n)
		}
	}
}

func TestAPausedTenantKeepsOnlyItsOwnQueuesInMemory(t *testing.T) {
	m := newModel(t, 0)
	m.ix.SetSettings(m.sh, Settings{pausedTenants: map[string]bool{"paused": true}})
	m.ix.Add(m.sh, readyRef(t, "shared", "paused", "", "j"))
	for _, queue := range []string{"shared", "other"} {
		ref := readyRef(t, queue, "active", "", "j")
		m.ix.Add(m.sh, ref)
		m.ix.Remove(m.sh, ref.Key)
	}
	if len(m.sh.queues) != 1 || m.sh.queues["shared"] == nil {
		t.Errorf("the queues in memory are %v, want only the shared one", m.sh.queues)
	}
}
