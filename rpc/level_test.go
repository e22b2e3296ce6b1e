package rpc

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestNewFeaturesAreRefusedUntilTheLevelIsRaised(t *testing.T) {
	g := newGuardedScene(t)
	sh := g.b.shard(1)
	*sh = fakeShard{id: 1, state: memoryState{}}
	sh.machine = fsm.Open(sh.id, sh.state)
	sh.apply(g.b.now, &storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1, Store: "store"}})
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
