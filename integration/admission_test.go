package integration

import (
	"errors"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A queue that is told to refuses new work while what is ready in it waits too long, the least urgent first, at the node. What it
// has accepted stays, and once that is worked off the queue takes new work again.
func TestAgedQueueShedsThroughTheBinary(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	s.cli("queues", "create", "slow", "--shed-after", "1s")
	create := func(queue string, priority uint32) error {
		_, err := s.jobs().CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
			Queue: queue, Priority: &priority,
			Schedule: &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: &durationpb.Duration{}}},
		}})
		return err
	}
	put := func(id string) error {
		_, err := try(s.jobs().PutJob, &carillonv1.PutJobRequest{Id: id, Job: &carillonv1.JobSpec{Queue: "slow", Schedule: in(time.Hour)}})
		return err
	}
	if err := errors.Join(put("known"), create("slow", 5)); err != nil {
		t.Fatal(err)
	}
	accepted := 1
	refuses := func(priority uint32) bool {
		err := create("slow", priority)
		if err == nil {
			accepted++
		}
		return connect.CodeOf(err) == connect.CodeResourceExhausted
	}
	await(t, "work of priority 0 is refused", func() bool { return refuses(0) })
	if err := create("fast", 0); err != nil {
		t.Errorf("another queue refuses: %v", err)
	}
	await(t, "work of priority 9 is refused, too", func() bool { return refuses(9) })
	if known, unknown := put("known"), put("unknown"); known != nil || connect.CodeOf(unknown) != connect.CodeResourceExhausted {
		t.Errorf("a put of a job that exists: %v; of a new one: %v", known, unknown)
	}
	if n := s.metric(`carillon_admission_refused_total{why="age"}`); n < 2 {
		t.Errorf("%v refusals are counted", n)
	}
	for range accepted {
		s.claimOne("w", "slow")
	}
	await(t, "the queue takes work again", func() bool { return !refuses(0) })
}
