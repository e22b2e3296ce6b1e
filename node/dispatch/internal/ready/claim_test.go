package ready

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// addDue offers a due job of queue q, tenant t and fairness key k.
func (m *model) addDue(id string) (timers.Ref, *storagev1.Execution) {
	e := &storagev1.Execution{
		Tenant: "t", JobId: id, Incarnation: 1, NominalMs: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{Queue: "q", FairnessKey: "k"},
	}
	return m.addTimer(keys.Ready(e)), e
}

func TestACancelledPickFreesTheSlotOfItsKey(t *testing.T) {
	m := newModel(t, 0)
	limits := map[shares.Name]*storagev1.Limits{shares.Queue("q"): {KeyConcurrency: 2}}
	m.ix.SetSettings(m.sh, Settings{limits: shares.Read(m, limits)})
	cancelled, _ := m.addDue("a")
	fired, lease := m.addDue("b")
	m.addDue("c")
	claim := m.take(m.sh.queues["q"], 3)
	for _, timer := range []timers.Ref{cancelled, fired} {
		m.removeTimer(timer)
	}
	m.sh.permits.CountRunning("q", "t", "k", 1)
	m.ix.Picker.Claimed(claim, []*storagev1.Execution{lease})
	if next := m.take(m.sh.queues["q"], 3); len(next.picks) != 1 {
		t.Errorf("the next claim has %d picks, want 1", len(next.picks))
	}
}

func TestACensusCountsAPickedDueJobOnce(t *testing.T) {
	m := newModel(t, 0)
	m.sh.census = &census{from: []byte{keys.KindReady}}
	m.addDue("a")
	m.take(m.sh.queues["q"], 1)
	count := m.sh.BeginCount()
	count.Read(m)
	if _, err := m.sh.EndCount(count); err != nil {
		t.Fatal(err)
	}
	if n := m.sh.tally().ByKey.All; n != 1 {
		t.Errorf("%d jobs are counted, want 1", n)
	}
}

func TestTheMemoryOfCensusesIsBoundedAndFreed(t *testing.T) {
	const shards = 64
	m := newModel(t, 0)
	m.quiet = true
	for id := range uint32(shards - 1) {
		m.addShard(id + 1)
	}
	for i := range 3 * censusStep {
		m.rows[string(readyRef(t, "q", "t", "", fmt.Sprint(i)).Key)] = true
	}
	sh := m.ix.AddShard(shards, timers.NewIndex(0, start), shares.NewShard())
	sh.AddDiscovered([]result.ReadyRef{readyRef(t, "q", "t", "", "0")})
	for count := sh.BeginCount(); count != nil; count = sh.BeginCount() {
		count.Read(m)
		if _, err := sh.EndCount(count); err != nil || len(sh.recent.counted) > minRecent {
			t.Fatalf("one of %d shards remembers %d rows; error %v", shards, len(sh.recent.counted), err)
		}
	}
	sh.Apply(&result.Effects{})
	if len(sh.recent.counted) == 0 {
		t.Error("the counted rows were forgotten before the entry that was in flight had been recorded")
	}
	sh.Apply(&result.Effects{})
	if sh.recent.counted != nil || sh.tally().ByKey.All != 3*censusStep {
		t.Errorf("%d rows were counted, and %d are still remembered", sh.tally().ByKey.All, len(sh.recent.counted))
	}
}

func TestAPausedTenantKeepsOnlyItsOwnQueuesInMemory(t *testing.T) {
	m := newModel(t, 0)
	m.ix.SetSettings(m.sh, Settings{pausedTenants: map[string]bool{"paused": true}})
	m.sh.Add(new(readyRef(t, "shared", "paused", "", "j")))
	for _, queue := range []string{"shared", "other"} {
		ref := readyRef(t, queue, "active", "", "j")
		m.sh.Add(&ref)
		m.sh.remove(ref.Key)
	}
	if len(m.sh.queues) != 1 || m.sh.queues["shared"] == nil {
		t.Errorf("the queues in memory are %v, want only the shared one", m.sh.queues)
	}
}
