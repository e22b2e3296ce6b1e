package integration

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A queue is drained through the binary: producers are refused, what was accepted is worked off, and --wait returns then.
func TestDrainThroughTheBinary(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	create := func(id string, in time.Duration) *carillonv1.CreateJobRequest {
		return &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: id, Queue: "old", Schedule: &carillonv1.Schedule{
			When: &carillonv1.Schedule_Delay{Delay: durationpb.New(in)},
		}}}
	}
	call(t, s.jobs().CreateJob, create("now", 0))
	call(t, s.jobs().CreateJob, create("soon", 2*time.Second))
	call(t, s.jobs().CreateJob, create("later", time.Hour))
	s.cli("jobs", "put", "hourly", "--queue", "old", "--every", "1h")
	if out := s.cli("queues", "drain", "old"); !strings.Contains(strings.Join(strings.Fields(out), " "), "draining yes") {
		t.Fatal(out)
	}
	refused := []struct {
		what string
		args []string
	}{
		{"create", []string{"jobs", "create", "--id", "new", "--queue", "old", "--in", "0s"}},
		{"put", []string{"jobs", "put", "put", "--queue", "old", "--in", "1h"}},
		{"trigger", []string{"jobs", "trigger", "hourly"}},
	}
	for _, r := range refused {
		if out := fails(t, 6, append(r.args, "--addr", s.addr)...); !strings.Contains(out, `"old" is draining and accepts no new work`) {
			t.Errorf("%s is answered by %s", r.what, out)
		}
	}
	call(t, s.jobs().DeleteJob, &carillonv1.DeleteJobRequest{Id: "later"})
	call(t, s.jobs().DeleteJob, &carillonv1.DeleteJobRequest{Id: "hourly"})
	var drain errgroup.Group
	drain.Go(func() error {
		if out := s.cli("queues", "drain", "old", "--wait", "--timeout", "30s"); !strings.Contains(out, "0 ready, 0 running, 0 waiting") {
			return errors.New(out)
		}
		return nil
	})
	for range 2 {
		lease := s.claimOne("w", "old")
		s.complete(&carillonv1.CompleteExecutionRequest{
			Id: lease.GetExecutionId(), LeaseToken: lease.GetLeaseToken(), Worker: "w",
			Outcome: &carillonv1.CompleteExecutionRequest_Succeeded{Succeeded: &carillonv1.Succeeded{}},
		}, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
	}
	if err := drain.Wait(); err != nil {
		t.Error(err)
	}
	s.cli("queues", "undrain", "old")
	s.cli("jobs", "create", "--id", "new", "--queue", "old", "--in", "0s")
}

// Other queues have more timers than a look at a queue reads: what stands behind them is found, and --wait returns when that has gone.
func TestDrainBesideManyJobs(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "16")
	for batch := range 11 {
		req := &carillonv1.BatchCreateJobsRequest{RequestId: fmt.Sprint(batch)}
		for i := range 1000 {
			id := fmt.Sprintf("{one-shard}%d-%d", batch, i)
			req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: id, Schedule: in(time.Hour)}})
		}
		call(t, s.jobs().BatchCreateJobs, req)
	}
	s.create(&carillonv1.JobSpec{Id: "{one-shard}last", Queue: "old", Schedule: in(2 * time.Hour)})
	s.cli("queues", "drain", "old")
	for all, waiting := range map[bool]uint64{false: 0, true: 1} {
		left := call(t, s.queues().GetQueue, &carillonv1.GetQueueRequest{Name: "old", CountAll: all}).GetQueue().GetBacklog().GetLeft()
		if left.GetWaiting() != waiting || left.GetMore() == all {
			t.Errorf("count_all %v: %v", all, left)
		}
	}
	call(t, s.jobs().DeleteJob, &carillonv1.DeleteJobRequest{Id: "{one-shard}last"})
	s.cli("queues", "drain", "old", "--wait", "--timeout", "30s")
}
