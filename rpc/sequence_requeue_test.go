package rpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/text/statename"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// deadLetter creates a job, fails it permanently, and returns the id of its execution.
func (s *scene) deadLetter(spec *carillonv1.JobSpec) string {
	lease := s.claimOne(spec)
	must(s.finish(lease, &carillonv1.Failed{Error: "closed", NonRetryable: true}))
	return lease.ExecutionId
}

func TestARequeueByIDsKeepsTheOrderOfASequenceAcrossCommandsAndRetries(t *testing.T) {
	s := newScene(t, 3)
	var ids []string
	for n := 30; n > 10; n-- {
		ids = append(ids, s.deadLetter(&carillonv1.JobSpec{
			Id: fmt.Sprint(n), SequenceKey: "k", SequenceOnFailure: carillonv1.SequenceOnFailure_SEQUENCE_ON_FAILURE_CONTINUE,
		}))
	}
	ids = append(ids, s.deadLetter(&carillonv1.JobSpec{Id: "0-head", SequenceKey: "k"}))
	commands := 0
	s.b.fail = func(uint32, *storagev1.Command) error {
		if commands++; commands == 1 {
			return &shard.Unavailable{Reason: "no leader"}
		}
		return nil
	}
	req := &carillonv1.RequeueDeadLettersRequest{ExecutionIds: slices.Sorted(slices.Values(ids)), RequestId: "r", Payload: make([]byte, 256<<10)}
	_, err := s.RequeueDeadLetters(t.Context(), req)
	wantCode(t, err, connect.CodeUnavailable)
	must(s.RequeueDeadLetters(t.Context(), req))
	var order []string
	for _, e := range must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{SequenceKey: "k"})).Executions {
		if e.State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
			order = append(order, e.Id)
		}
	}
	if !slices.Equal(order, ids) || commands < 3 {
		t.Errorf("after %d commands, the order is %q", commands, order)
	}
}

func TestARequeueByIDsGivesAUniqueKeyToItsNewestDeadLetter(t *testing.T) {
	s := newScene(t, 1)
	older, newer := s.deadLetter(&carillonv1.JobSpec{UniqueKey: "u"}), s.deadLetter(&carillonv1.JobSpec{UniqueKey: "u"})
	must(s.RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{older, newer}}))
	if e := must(s.GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: newer})).Execution; e.RequeuesTotal != 1 {
		t.Errorf("the newer one is %v", e.State)
	}
}

func TestABadSelectionBySequenceIsRefused(t *testing.T) {
	s := newScene(t, 1)
	for _, req := range []*carillonv1.PurgeDeadLettersRequest{
		{Sequence: &carillonv1.DeadLetterSequenceFilter{}},
		{Sequence: &carillonv1.DeadLetterSequenceFilter{Key: strings.Repeat("k", 129)}},
		{Sequence: &carillonv1.DeadLetterSequenceFilter{Key: "k", GroupId: "x"}},
		{Sequence: &carillonv1.DeadLetterSequenceFilter{Key: "k"}, Filter: &carillonv1.DeadLetterFilter{}},
	} {
		_, err := s.PurgeDeadLetters(t.Context(), req)
		wantCode(t, err, connect.CodeInvalidArgument)
	}
}

func TestTheCountOfBlockedJobsIsCapped(t *testing.T) {
	s := newScene(t, 1)
	head := s.deadLetter(&carillonv1.JobSpec{SequenceKey: "k"})
	follower := &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{SequenceKey: "k"}}
	for items := range slices.Chunk(slices.Repeat([]*carillonv1.CreateJobRequest{follower}, statename.MaxBlockedCount+1), 1000) {
		must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: items}))
	}
	e := must(s.GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: head})).Execution
	if text := statename.BlockedJobs(e.BlockedCount, nil); text != "at least 10000 jobs" || len(e.BlockedJobIds) != 10 {
		t.Errorf("it blocks %s, and names %d", text, len(e.BlockedJobIds))
	}
}
