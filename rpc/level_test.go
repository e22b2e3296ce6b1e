package rpc

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
)

// restartAtLevel1 replaces the first shard with an empty one whose level has not been raised.
func (b *fakeBackend) restartAtLevel1() *fakeShard {
	sh := b.shard(1)
	*sh = fakeShard{id: 1, state: memoryState{}}
	sh.machine = fsm.Open(sh.id, sh.state)
	sh.apply(b.now, &storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1, Store: "store"}})
	return sh
}

func TestANewClustersFirstCallsWaitForItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFakeBackend(1)
		sh := b.restartAtLevel1()
		gate := &propose.LevelGate{Shards: b, Forming: func() bool { return true }}
		if err := gate.Require(t.Context(), "feature"); !errors.As(err, new(*shard.Unavailable)) {
			t.Errorf("a cluster that keeps forming: %v", err)
		}
		checks := 0
		gate.Forming = func() bool {
			if checks++; checks == 3 {
				sh.apply(b.now, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: fsm.JobFeaturesLevel}})
			}
			return true
		}
		if err := gate.Require(t.Context(), "feature"); err != nil {
			t.Errorf("a cluster that reaches the level during the call: %v", err)
		}
	})
}

func TestDeadlinesQueueRetryPoliciesSequencesAndWorkflowsNeedLevel3(t *testing.T) {
	g := newGuardedScene(t)
	sh := g.b.restartAtLevel1()
	sh.apply(g.b.now, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: fsm.JobFeaturesLevel}})
	g.as("admin", "POST /v1/queues", `{"name":"q"}`, 200)
	g.as("admin", "POST /v1/jobs", `{"id":"a","schedule":{"every":"1h"},"retry":{"maxAttempts":5}}`, 200)
	if pinned := fsm.ReadJob(sh.state, "default", "a").Template.Retry.Pinned; pinned != 0 {
		t.Errorf("a job at level 2 has the pinned fields %b", pinned)
	}
	calls := [][2]string{
		{"POST /v1/jobs?createBefore=2030-01-01T00:00:00Z", `{}`},
		{"POST /v1/queues", `{"name":"r","retry":{"maxAttempts":20}}`},
		{"POST /v1/jobs", `{"sequenceKey":"k"}`},
		{"POST /v1/jobs", `{"steps":[{"name":"a"}]}`},
		{"PUT /v1/jobs/b?validateOnly=true", `{"steps":[{"name":"a"}]}`},
		{"PATCH /v1/jobs/a", `{"steps":[{"name":"a"}]}`},
		{"PATCH /v1/jobs/a?updateMask=steps", `{}`},
		{"PATCH /v1/queues/q", `{"retry":{"maxAttempts":20}}`},
	}
	for _, c := range calls {
		shows(t, g.as("admin", c[0], c[1], 412), "needs state machine level 3")
	}
	sh.apply(g.b.now, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: 3}})
	for _, c := range calls {
		g.as("admin", c[0], c[1], 200)
	}
}

func TestNewFeaturesAreRefusedUntilTheLevelIsRaised(t *testing.T) {
	g := newGuardedScene(t)
	sh := g.b.restartAtLevel1()
	g.as("admin", "POST /v1/jobs", `{"id":"a","schedule":{"every":"1h"},"payloadJson":{}}`, 200)
	calls := [][2]string{
		{"POST /v1/jobs", `{"attemptTimeout":"1m"}`},
		{"POST /v1/jobs", `{"retry":{"maxElapsed":"1m"}}`},
		{"POST /v1/jobs", `{"uniqueKey":"k"}`},
		{"POST /v1/jobs", `{"debounceKey":"k"}`},
		{"PUT /v1/jobs/b", `{"schedule":{"every":"1h"},"overlap":"skip","strictOverlap":true}`},
		{"PATCH /v1/jobs/a", `{"attemptTimeout":"1m"}`},
		{"PATCH /v1/jobs/a?updateMask=retry.maxElapsed", `{"retry":{"maxElapsed":"1m"}}`},
		{"POST /v1/queues", `{"name":"q","attemptTimeout":"1m"}`},
		{"POST /v1/jobs:delete", `{"filter":{"queue":"none"}}`},
		{"POST /v1/executions:cancel", `{"filter":{"queue":"none"}}`},
		{"POST /v1/dead-letters/purge", `{"group":{"id":"0123456789abcdef"}}`},
	}
	before := sh.index
	for _, c := range calls {
		shows(t, g.as("admin", c[0], c[1], 412), "needs state machine level 2")
	}
	shows(t, g.as("admin", "POST /v1/executions/default~a~1~s~1767225600000/retry", `{}`, 412), "needs state machine level 2")
	if sh.index != before {
		t.Errorf("%d commands were proposed at level 1", sh.index-before)
	}
	sh.apply(g.b.now, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: fsm.JobFeaturesLevel}})
	for _, c := range calls {
		g.as("admin", c[0], c[1], 200)
	}
}
