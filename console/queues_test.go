package console

import (
	"fmt"
	"testing"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAQueueLacksWorkersOnlyWhenNoneCanBeServingIt(t *testing.T) {
	seen := func(state v1.WorkerState) *v1.ListWorkersResponse {
		return &v1.ListWorkersResponse{Workers: []*v1.ConnectedWorker{{Queues: []string{"q"}, State: state}}}
	}
	idle, absent := seen(v1.WorkerState_WORKER_STATE_IDLE), seen(v1.WorkerState_WORKER_STATE_ABSENT)
	waiting := &v1.Queue{Name: "q", Backlog: &v1.QueueBacklog{Ready: 1}}
	for name, c := range map[string]struct {
		queue   *v1.Queue
		workers *v1.ListWorkersResponse
		want    string
	}{
		"a recent worker":                 {waiting, idle, "Active"},
		"a worker that died":              {waiting, absent, "No workers"},
		"a worker that is busy elsewhere": {waiting, seen(v1.WorkerState_WORKER_STATE_BUSY), "Active"},
		"an unreachable node":             {waiting, &v1.ListWorkersResponse{UnreachableNodes: []string{"b"}}, "Active"},
		"a long execution":                {&v1.Queue{Name: "q", Concurrency: 1, Backlog: &v1.QueueBacklog{Ready: 1, Running: 1}}, absent, "At its limit"},
		"a dead head":                     {&v1.Queue{Name: "q", Backlog: &v1.QueueBacklog{Blocked: 5, StalledSequences: 1}}, idle, "Stalled sequence"},
		"a delayed head":                  {&v1.Queue{Name: "q", Backlog: &v1.QueueBacklog{Blocked: 5}}, idle, "Blocked"},
		"a pause":                         {&v1.Queue{Name: "q", Paused: true, Backlog: waiting.Backlog}, absent, "Paused"},
	} {
		if got := newQueueRow(c.queue, newWorkerList(c.workers, "")); got.State.Label != c.want || got.IsUnserved != (c.want == "No workers") {
			t.Errorf("with %s, the state is %q (unserved: %t), want %q", name, got.State.Label, got.IsUnserved, c.want)
		}
	}
}

func TestWorkersBeyondThePageStillServeTheirQueues(t *testing.T) {
	res := &v1.ListWorkersResponse{}
	for i := range maxWorkerRows + 1 {
		res.Workers = append(res.Workers, &v1.ConnectedWorker{Name: fmt.Sprint(i), Queues: []string{"q"}, WaitingClaims: 1})
	}
	if list := newWorkerList(res, ""); len(list.Workers) != maxWorkerRows || list.inContact["q"] != maxWorkerRows+1 {
		t.Errorf("%d workers are listed and %d counted", len(list.Workers), list.inContact["q"])
	}
}
