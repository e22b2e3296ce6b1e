package rpc

import (
	"fmt"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// addDue creates n copies of a job in queue q, whose ids begin with that of spec, and fires them.
func (s *scene) addDue(n int, spec *carillonv1.JobSpec) {
	s.t.Helper()
	for i := range n {
		job := proto.CloneOf(spec)
		job.Id, job.Queue, job.Schedule = fmt.Sprint(spec.Id, i), "q", in(0)
		s.create(job)
	}
	s.b.pass(1)
}

func (s *scene) setQueue(q *carillonv1.Queue) {
	q.Name = "q"
	must(s.CreateQueue(s.t.Context(), &carillonv1.CreateQueueRequest{Queue: q}))
}

// expectDemand checks queue q, by itself and in the count of all queues that the metric uses.
func (s *scene) expectDemand(running, startable uint32, incomplete bool) {
	s.t.Helper()
	want := &carillonv1.GetQueueDemandResponse{Demand: new(running + startable), Running: &running, Startable: &startable, Incomplete: incomplete}
	if got := must(s.GetQueueDemand(s.t.Context(), &carillonv1.GetQueueDemandRequest{Name: "q"})); !proto.Equal(got, want) {
		s.t.Errorf("got %v, want %v", got, want)
	}
	metric := 0
	if d := must(reads.CountDemand(s.t.Context(), s.b, "", s.b.NowMS())).ByQueue["q"]; d != nil {
		metric = d.Running + d.Startable()
	}
	if metric != int(want.GetDemand()) {
		s.t.Errorf("the metric is %d, want %v", metric, want)
	}
}

func TestDemandCountsRunningAndDueWork(t *testing.T) {
	s := newScene(t, 4)
	s.expectDemand(0, 0, false)
	leases := s.startInQueue("q", "a", 5)
	s.finishAll(leases[:1], &carillonv1.Failed{Error: "soon", RetryAfter: durationpb.New(time.Minute)})
	s.finishAll(leases[1:2], failPermanently)
	s.fillQueue("q", "later", 7, time.Minute)
	s.fillQueue("other", "b", 9, 0)
	s.addDue(2, &carillonv1.JobSpec{Id: "c"})
	s.expectDemand(3, 2, false)
	s.b.now += 2 * time.Minute.Milliseconds() // without firing the timers
	s.expectDemand(3, 10, false)

	_, err := s.GetQueueDemand(t.Context(), &carillonv1.GetQueueDemandRequest{})
	wantCode(t, err, connect.CodeInvalidArgument)
	s.b.failView = &shard.Unavailable{Reason: "no leader"}
	_, err = s.GetQueueDemand(t.Context(), &carillonv1.GetQueueDemandRequest{Name: "q"})
	wantCode(t, err, connect.CodeUnavailable)
}

func TestDemandAppliesAQueuesLimitsOnceForAllShards(t *testing.T) {
	for startable, q := range map[uint32]*carillonv1.Queue{
		0:  {Paused: true},
		1:  {StartRate: &carillonv1.Rate{Starts: 1, Per: durationpb.New(time.Hour)}},
		5:  {StartRate: &carillonv1.Rate{Starts: 5}},
		7:  {Concurrency: 10},
		40: {Concurrency: 100, KeyConcurrency: 1},
	} {
		s := newScene(t, 4)
		s.startInQueue("q", "a", 3)
		s.addDue(40, &carillonv1.JobSpec{Id: "b"})
		s.setQueue(q)
		s.expectDemand(3, startable, false)
	}
}

func TestDemandAppliesLimitsPerKey(t *testing.T) {
	for startable, q := range map[uint32]*carillonv1.Queue{
		3: {KeyConcurrency: 2},
		1: {KeyStartRate: &carillonv1.Rate{Starts: 1, Per: durationpb.New(time.Hour)}},
	} {
		s := newScene(t, 16)
		s.setQueue(q)
		s.addDue(maxReadyCounted+10, &carillonv1.JobSpec{Id: "{t}a", FairnessKey: "a"})
		must(s.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"q"}, MaxExecutions: 1}))
		s.addDue(5, &carillonv1.JobSpec{Id: "{t}b", FairnessKey: "b"})
		s.expectDemand(1, startable, false)
	}
}

func TestDemandLeavesOutWorkThatCannotStart(t *testing.T) {
	s, ctx := newScene(t, 4), t.Context()
	s.addDue(80, &carillonv1.JobSpec{Id: "a", Tenant: "a"})
	s.addDue(80, &carillonv1.JobSpec{Id: "b", Tenant: "b"})
	s.addDue(5, &carillonv1.JobSpec{Id: "c", Labels: map[string]string{"team": "c"}})
	s.addDue(3, &carillonv1.JobSpec{Id: "d"})
	s.expectDemand(0, 168, false)
	must(s.CreateTenant(ctx, &carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "a", Paused: true}}))
	s.expectDemand(0, 88, false)
	must(s.CreateTenant(ctx, &carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "b", StartRate: &carillonv1.Rate{Starts: 2}}}))
	s.expectDemand(0, 10, false)
	must(s.CreatePauseRule(ctx, &carillonv1.CreatePauseRuleRequest{Rule: &carillonv1.PauseRule{Id: "r", Label: []string{"team=c"}}}))
	s.expectDemand(0, 5, false)
	must(s.PauseJob(ctx, &carillonv1.PauseJobRequest{Id: "d0"}))
	must(s.DeleteJob(ctx, &carillonv1.DeleteJobRequest{Id: "d1"}))
	s.expectDemand(0, 3, false)
}

func TestACappedDemandIsIncompleteAndNotZero(t *testing.T) {
	s, labels := newScene(t, 16), map[string]string{"team": "a"}
	s.addDue(maxReadyCounted, &carillonv1.JobSpec{Id: "{t}a", Labels: labels})
	s.expectDemand(0, maxReadyCounted, false)
	s.addDue(1, &carillonv1.JobSpec{Id: "{t}b"})
	s.expectDemand(0, maxReadyCounted, true)
	must(s.CreatePauseRule(t.Context(), &carillonv1.CreatePauseRuleRequest{Rule: &carillonv1.PauseRule{Id: "r", Label: []string{"team"}}}))
	s.expectDemand(0, 1, true)
}

func TestAnotherQueuesLeasesDoNotHideAQueuesDemand(t *testing.T) {
	s := newScene(t, 16)
	s.startInQueue("other", "{t}a", 5*maxReadyCounted+1)
	s.expectDemand(0, 0, false)
	s.startInQueue("q", "{t}b", 3)
	s.expectDemand(3, 0, false)
}

func TestDemandCountsDueTimersUpToItsLimit(t *testing.T) {
	s := newScene(t, 16)
	s.fillQueue("q", "{t}a", maxReadyCounted, time.Minute)
	s.fillQueue("q", "{t}b", 1, 3*time.Minute)
	for _, incomplete := range []bool{false, true} {
		s.b.now += 2 * time.Minute.Milliseconds() // without firing the timers
		s.expectDemand(0, maxReadyCounted, incomplete)
	}
}
