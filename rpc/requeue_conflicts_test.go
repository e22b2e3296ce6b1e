package rpc

import (
	"context"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestRequeueWarnsOfTheDeadLettersThatItLeft(t *testing.T) {
	for _, byFilter := range []bool{false, true} {
		s, req := newJobScene(t, bound.MaxLevel), &carillonv1.RequeueDeadLettersRequest{}
		for range 3 {
			lease := s.claimOne(&carillonv1.JobSpec{UniqueKey: "k"})
			must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
			req.ExecutionIds = append(req.ExecutionIds, lease.ExecutionId)
		}
		if byFilter {
			req.ExecutionIds, req.Filter = nil, &carillonv1.DeadLetterFilter{}
		}
		s.wantWarning(s.step(func(ctx context.Context) error {
			_, err := s.RequeueDeadLetters(ctx, req)
			return err
		}), "not_requeued", "2 of the dead letters", "unique key")
		s.wantLeases(1)
	}
}

func TestRequeueToAnotherQueueTakesTheUniqueKeyThere(t *testing.T) {
	for _, isTaken := range []bool{false, true} {
		s, inB := newJobScene(t, bound.MaxLevel), &carillonv1.JobSpec{UniqueKey: "k", Queue: "b"}
		lease := s.claimOne(&carillonv1.JobSpec{UniqueKey: "k"})
		must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
		holder := lease.JobId
		if isTaken {
			holder = s.create(inB).Id
		}
		_, err := s.RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{lease.ExecutionId}, ToQueue: "b"})
		if moved := s.job(lease.JobId).Queue == "b"; moved == isTaken {
			t.Errorf("the key is taken: %t; the job moved: %t, with the error %v", isTaken, moved, err)
		}
		if got := s.create(inB); got.Id != holder {
			t.Errorf("a create returns %v, want the job %s", got, holder)
		}
	}
}
