package dispatch

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func TestTheShardsOfANodeDivideWhatATakeoverCounts(t *testing.T) {
	const minShardDepth, censusStep = 65_536, 2048
	const backlog = minShardDepth + 1
	fairnessKeys := make([]string, backlog)
	for i := range fairnessKeys {
		fairnessKeys[i] = string(keys.Ready(&storagev1.Execution{
			Tenant: "t", JobId: "a", Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMs: int64(i + 1),
			Template: &storagev1.Template{Queue: "q"},
		}))
	}
	for led, want := range map[uint32]ShardBacklog{1: {Ready: backlog, Exact: true}, 17: {Ready: minShardDepth}} {
		m := newFixture(t)
		m.keys = fairnessKeys
		for id := range led {
			m.d.Takeover(id, 1)
		}
		m.d.loader.pending.takeovers = nil
		if err := m.d.loader.loadShard(t.Context(), m.d.shards.byID[0]); err != nil {
			t.Fatal(err)
		}
		if _, shards := m.d.Backlogs(); shards[0] != (ShardBacklog{Ready: censusStep}) {
			t.Errorf("when dispatching begins, the shard reports %+v; want one step of the census", shards[0])
		}
		m.d.loadAll(t)
		if _, shards := m.d.Backlogs(); shards[0] != want {
			t.Errorf("one of %d shards reports %+v, want %+v", led, shards[0], want)
		}
	}
}

func TestATakeoverCountsAChangeOnceIfItIsReportedLate(t *testing.T) {
	a, b := readyRef(t, "q", "t", "", "a"), readyRef(t, "q", "t", "", "b")
	add, remove := result.Effects{Ready: []result.ReadyRef{b}}, result.Effects{Unready: [][]byte{b.Key}}
	for name, c := range map[string]struct {
		stored        []string
		before, after []result.Effects
		want          int64
	}{
		"addition that it saw":     {stored: []string{string(a.Key), string(b.Key)}, after: []result.Effects{add}, want: 2},
		"removal that it saw":      {stored: []string{string(a.Key)}, after: []result.Effects{remove}, want: 1},
		"later addition":           {stored: []string{string(a.Key)}, after: []result.Effects{add}, want: 2},
		"later removal":            {stored: []string{string(a.Key), string(b.Key)}, after: []result.Effects{remove}, want: 1},
		"both before it has begun": {before: []result.Effects{add, remove}},
	} {
		m := newFixture(t)
		m.keys = c.stored
		m.d.Takeover(0, 2)
		for i := range c.before {
			m.d.Applied(0, &c.before[i])
		}
		m.d.loadAll(t)
		for i := range c.after {
			m.d.Applied(0, &c.after[i])
		}
		if _, shards := m.d.Backlogs(); shards[0] != (ShardBacklog{Ready: c.want, Exact: true}) {
			t.Errorf("%s: the backlog is %+v, want %d", name, shards[0], c.want)
		}
	}
}

// A queue without workers fills memory: what becomes ready in another one is offered all the same, and what the first has is offered when a
// worker comes.
func TestAQueueWithoutWorkersKeepsNobodyOut(t *testing.T) {
	m := newFixture(t)
	for i := range 200 {
		m.add(readyRef(t, "dead", "t", fmt.Sprint(i), fmt.Sprint(i)))
	}
	m.d.loadAll(t)
	m.add(readyRef(t, "live", "t", "", "x"))
	m.d.loadAll(t)
	if m.d.Offers([]string{"live"}) == nil {
		t.Errorf("nothing of queue live is offered; memory %d of %d", m.d.Stats().ReadyInMemory, m.d.cfg.MaxReady)
	}
	if _, err := m.d.enter(&backend.PollRequest{ClaimID: "1", Queues: []string{"dead"}, Max: 1}, 0, true); err != nil {
		t.Fatal(err)
	}
	m.d.loadAll(t)
	if m.d.Offers([]string{"dead"}) == nil || m.d.polls.Len() != 1 {
		t.Errorf("nothing of queue dead is offered to a poll without a wait; memory %d of %d", m.d.Stats().ReadyInMemory, m.d.cfg.MaxReady)
	}
}
