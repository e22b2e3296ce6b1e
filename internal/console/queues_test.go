package console

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAQueueLacksWorkersOnlyWhenNoneCanBeServingIt(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	seen := func(ago time.Duration) *v1.ListWorkersResponse {
		return &v1.ListWorkersResponse{Workers: []*v1.ConnectedWorker{{Queues: []string{"q"}, LastContactTime: timestamppb.New(now.Add(-ago))}}}
	}
	waiting := &v1.Queue{Name: "q", Backlog: &v1.QueueBacklog{Ready: 1}}
	for name, c := range map[string]struct {
		queue   *v1.Queue
		workers *v1.ListWorkersResponse
		want    string
	}{
		"a recent worker":     {waiting, seen(workerContactTimeout), "Active"},
		"a worker that died":  {waiting, seen(workerContactTimeout + time.Second), "No workers"},
		"an unreachable node": {waiting, &v1.ListWorkersResponse{UnreachableNodes: []string{"b"}}, "Active"},
		"a long execution":    {&v1.Queue{Name: "q", Concurrency: 1, Backlog: &v1.QueueBacklog{Ready: 1, Running: 1}}, seen(time.Hour), "At its limit"},
		"a pause":             {&v1.Queue{Name: "q", Paused: true, Backlog: waiting.Backlog}, seen(time.Hour), "Paused"},
	} {
		if got := newQueueRow(c.queue, newWorkerList(c.workers, "", now)); got.State.Label != c.want || got.IsUnserved != (c.want == "No workers") {
			t.Errorf("with %s, the state is %q (unserved: %t), want %q", name, got.State.Label, got.IsUnserved, c.want)
		}
	}
}

func TestWorkersBeyondThePageStillServeTheirQueues(t *testing.T) {
	res := &v1.ListWorkersResponse{}
	for i := range maxWorkerRows + 1 {
		res.Workers = append(res.Workers, &v1.ConnectedWorker{Name: fmt.Sprint(i), Queues: []string{"q"}, WaitingClaims: 1})
	}
	if list := newWorkerList(res, "", time.Now()); len(list.Workers) != maxWorkerRows || list.inContact["q"] != maxWorkerRows+1 {
		t.Errorf("%d workers are listed and %d counted", len(list.Workers), list.inContact["q"])
	}
}
