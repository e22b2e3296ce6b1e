package rpc

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// New work that its queue's age refuses is told when to come back, item by item; what is more urgent, and other queues, go on.
func TestAgedQueuesRefuseNewWork(t *testing.T) {
	s := newScene(t, 1)
	s.b.strained = map[string]uint32{"old": 4}
	job := func(queue string, priority uint32) *carillonv1.CreateJobRequest {
		return &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Queue: queue, Priority: &priority, Schedule: in(0)}}
	}
	_, err := s.CreateJob(t.Context(), job("old", 3))
	if answer, _ := apierror.From(err); answer.Code() != connect.CodeResourceExhausted || retryAfterOf(answer) != "5" {
		t.Errorf("got %v", answer)
	}
	must(s.CreateJob(t.Context(), job("old", 4)))
	res := must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{
		job("old", 4), job("old", 3), job("new", 0),
	}})).Results
	if e := res[1].GetError(); e.GetCode() != "resource_exhausted" || e.GetRetryAfter().AsDuration() != 5*time.Second {
		t.Errorf("got %v", res[1])
	}
	if res[0].GetReceipt() == nil || res[2].GetReceipt() == nil {
		t.Errorf("got %v and %v", res[0], res[2])
	}
}

// A bound on the age is kept as it is put.
func TestShedAfter(t *testing.T) {
	s := newScene(t, 1)
	set := func(d time.Duration) (*carillonv1.CreateQueueResponse, error) {
		return s.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{
			Name: fmt.Sprint("q", d.Milliseconds()), ShedAfter: durationpb.New(d),
		}})
	}
	for _, d := range []time.Duration{limits.MinShedAfter, time.Minute, limits.MaxShedAfter} {
		if got := must(set(d)).Queue.ShedAfter.AsDuration(); got != d {
			t.Errorf("%v became %v", d, got)
		}
	}
	for _, d := range []time.Duration{limits.MinShedAfter - time.Millisecond, limits.MaxShedAfter + time.Millisecond} {
		_, err := set(d)
		if answer, _ := apierror.From(err); answer.Code() != connect.CodeInvalidArgument || !strings.Contains(answer.Message(), "queue.shed_after") {
			t.Errorf("%v: %v", d, answer)
		}
	}
	cleared := must(s.UpdateQueue(t.Context(), &carillonv1.UpdateQueueRequest{
		Name: "q60000", Queue: &carillonv1.QueuePatch{}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"shed_after"}},
	})).Queue
	if cleared.ShedAfter != nil {
		t.Errorf("got %v", cleared)
	}
}

// A queue without settings can be drained. Producers are told why they are refused; what is left is counted over all shards.
func TestDraining(t *testing.T) {
	s := newScene(t, 3)
	update := func(patch *carillonv1.QueuePatch, fields ...string) *carillonv1.Queue {
		return must(s.UpdateQueue(t.Context(), &carillonv1.UpdateQueueRequest{
			Name: limits.DefaultName, Queue: patch, UpdateMask: &fieldmaskpb.FieldMask{Paths: fields},
		})).Queue
	}
	for i := range 5 {
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint("later", i), Schedule: in(time.Hour)})
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint("now", i), Schedule: in(0)})
	}
	s.create(&carillonv1.JobSpec{Id: "again", Schedule: every(&carillonv1.Every{Interval: durationpb.New(time.Hour)})})
	s.create(&carillonv1.JobSpec{Id: "elsewhere", Queue: "other", Schedule: in(time.Hour)})
	s.b.pass(1)
	lease := must(s.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{limits.DefaultName}, MaxExecutions: 1})).Leases[0]

	if q := update(&carillonv1.QueuePatch{Draining: new(true)}); !q.Draining || q.Version != 1 {
		t.Fatalf("got %v", q)
	}
	_, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: in(0)}})
	answer, _ := apierror.From(err)
	var at []string
	for _, d := range rpcerror.Details(answer) {
		if v, ok := d.(*carillonv1.FieldViolation); ok {
			at = append(at, v.Field)
		}
	}
	if answer.Code() != connect.CodeFailedPrecondition || len(at) != 1 || at[0] != "queue" {
		t.Errorf("a create is answered by %v at %v", answer, at)
	}
	batch := must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{
		{Job: &carillonv1.JobSpec{Schedule: in(0)}}, {Job: &carillonv1.JobSpec{Queue: "other", Schedule: in(0)}},
	}}))
	if e := batch.Results[0].GetError(); e.GetCode() != "failed_precondition" || e.GetField() != "queue" || batch.Results[1].GetError() != nil {
		t.Errorf("a batch is answered by %v", batch)
	}

	q := must(s.GetQueue(t.Context(), &carillonv1.GetQueueRequest{Name: limits.DefaultName})).Queue
	left := q.Backlog.GetLeft()
	if q.Backlog.GetReady() != 4 || left.GetRunning() != 1 || left.GetWaiting() != 5 || left.GetRecurringJobs() != 1 || left.GetMore() {
		t.Errorf("left is %v", q.Backlog)
	}
	all, _ := s.queues(10)
	for _, listed := range all {
		if (listed.Backlog.GetLeft() != nil) != listed.Draining {
			t.Errorf("%v is listed", listed)
		}
	}
	if _, err := s.finish(lease, &carillonv1.Succeeded{}); err != nil {
		t.Error(err)
	}
	q = must(s.GetQueue(t.Context(), &carillonv1.GetQueueRequest{Name: limits.DefaultName})).Queue
	if q.Backlog.GetLeft().GetRunning() != 0 {
		t.Errorf("left is %v", q.Backlog)
	}

	if q = update(&carillonv1.QueuePatch{}, "draining"); q.Draining {
		t.Errorf("got %v", q)
	}
	s.create(&carillonv1.JobSpec{Schedule: in(0)})
	_, err = s.UpdateQueue(t.Context(), &carillonv1.UpdateQueueRequest{Name: "none", Queue: &carillonv1.QueuePatch{Draining: new(false)}})
	if answer, _ = apierror.From(err); answer.Code() != connect.CodeNotFound {
		t.Errorf("got %v", err)
	}
}
