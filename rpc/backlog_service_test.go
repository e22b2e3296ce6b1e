package rpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

func (s *scene) retryNow(id, key string) (*carillonv1.Execution, error) {
	res, err := s.services.backlog.RetryExecution(s.t.Context(), &carillonv1.RetryExecutionRequest{Id: id, IdempotencyKey: key})
	return res.GetExecution(), err
}

func TestRetryExecutionSkipsOneBackoffPerKey(t *testing.T) {
	s := newScene(t, 2)
	lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
	id := lease.ExecutionId
	running := must(s.retryNow(id, "while-running"))
	must(s.finish(lease, &carillonv1.Failed{}))
	if again := must(s.retryNow(id, "while-running")); running.State != carillonv1.ExecutionState_EXECUTION_STATE_LEASED ||
		!proto.Equal(again, running) || len(s.claimAll()) != 0 {
		t.Fatalf("a key that found the execution running gave %v, and then %v", running, again)
	}
	first := must(s.retryNow(id, "k"))
	if first.State != carillonv1.ExecutionState_EXECUTION_STATE_READY || first.Attempt != 1 {
		t.Fatalf("retried: %v", first)
	}
	must(s.finish(s.claimAll()[0], &carillonv1.Failed{}))
	if again := must(s.retryNow(id, "k")); !proto.Equal(again, first) || len(s.claimAll()) != 0 {
		t.Fatalf("repeated: %v", again)
	}
	must(s.retryNow(id, ""))
	must(s.finish(s.claimAll()[0], &carillonv1.Succeeded{}))
	if again := must(s.retryNow(id, "k")); !proto.Equal(again, first) {
		t.Errorf("repeated after the end: %v", again)
	}
	other := must(s.TriggerJob(t.Context(), &carillonv1.TriggerJobRequest{Id: "a", IdempotencyKey: "t"})).ExecutionId
	if _, err := s.retryNow(other, "k"); !slices.Equal(conflictFields(t, err), []string{"id"}) {
		t.Errorf("the key with another execution: %v", err)
	}
}

func TestRetryExecutionNamesTheRemedyWhenThereIsNoBackoff(t *testing.T) {
	s := newScene(t, 1)
	dead, succeeded := s.claimOne(&carillonv1.JobSpec{Id: "dead"}), s.claimOne(&carillonv1.JobSpec{Id: "succeeded"})
	must(s.finish(dead, &carillonv1.Failed{NonRetryable: true}))
	must(s.finish(succeeded, &carillonv1.Succeeded{}))
	s.create(&carillonv1.JobSpec{Id: "waiting", Schedule: in(0)})
	waiting := must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{JobId: "waiting"})).Executions[0]
	for id, remedy := range map[string]string{
		dead.ExecutionId: "dead-letters requeue", succeeded.ExecutionId: "jobs trigger", waiting.Id: "jobs update",
	} {
		_, err := s.retryNow(id, "k")
		if wantCode(t, err, connect.CodeFailedPrecondition); !strings.Contains(fmt.Sprint(err), remedy) {
			t.Errorf("%s: %v", id, err)
		}
	}
	_, err := s.retryNow("default~none~1~s~1000", "")
	wantCode(t, err, connect.CodeNotFound)
}

func TestARequestIDNamesOneFilterTaskPerTenant(t *testing.T) {
	s := newScene(t, 3)
	for i := range 9 {
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint("j", i), Schedule: in(0), Labels: map[string]string{"a": "1", "b": "2"}})
	}
	s.create(&carillonv1.JobSpec{Id: "j", Tenant: "other", Schedule: in(0)})
	cancel := func(f *carillonv1.JobFilter, dryRun bool) (*carillonv1.Task, error) {
		res, err := s.services.backlog.CancelExecutions(t.Context(), &carillonv1.CancelExecutionsRequest{Filter: f, RequestId: "r", DryRun: dryRun})
		return res.GetTask(), err
	}
	for _, labels := range [][]string{{"a=1", "b"}, {"b", "a=1"}} {
		if got := must(cancel(&carillonv1.JobFilter{Label: labels}, false)); got.DoneCount != 9 || !got.Finished || got.Id != "r" {
			t.Errorf("%q: %v", labels, got)
		}
	}
	_, err := cancel(&carillonv1.JobFilter{Queue: "q", IdPrefix: "j", Label: []string{"a=1"}}, true)
	if got := conflictFields(t, err); !slices.Equal(got, []string{"filter.queue", "filter.label", "filter.id_prefix", "dry_run"}) {
		t.Errorf("the conflict names %q", got)
	}
	if got := must(cancel(&carillonv1.JobFilter{Tenant: "other", All: true}, false)); got.DoneCount != 1 {
		t.Errorf("in another tenant: %v", got)
	}
	deleted := must(s.services.backlog.DeleteJobs(t.Context(), &carillonv1.DeleteJobsRequest{Filter: &carillonv1.JobFilter{All: true}, RequestId: "r"}))
	if deleted.Task.DoneCount != 9 {
		t.Errorf("a delete with the same request id: %v", deleted)
	}
}

func TestATasksFilterIsValidated(t *testing.T) {
	s := newScene(t, 1)
	labels := func(n int) (all []string) {
		for i := range n {
			all = append(all, fmt.Sprint("k", i))
		}
		return all
	}
	remove := func(f *carillonv1.JobFilter) error {
		_, err := s.services.backlog.DeleteJobs(t.Context(), &carillonv1.DeleteJobsRequest{Filter: f})
		return err
	}
	for _, f := range []*carillonv1.JobFilter{
		nil, {}, {Tenant: "default"}, {Label: []string{""}}, {Label: []string{"=x"}}, {Queue: " "},
		{Label: labels(limits.MaxLabelFilters + 1)}, {IdPrefix: strings.Repeat("x", 129)},
	} {
		wantCode(t, remove(f), connect.CodeInvalidArgument)
	}
	longest := strings.Repeat("k", limits.MaxLabelKeyBytes) + "=" + strings.Repeat("v", limits.MaxLabelValueBytes)
	if err := remove(&carillonv1.JobFilter{Label: append(labels(limits.MaxLabelFilters-1), longest), IdPrefix: strings.Repeat("x", 128)}); err != nil {
		t.Errorf("at the limits: %v", err)
	}
}
