package rpc

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// switchExactKeys applies the nth change to the setting of queue q in one shard. Odd changes turn it on.
func (b *fakeBackend) switchExactKeys(shard uint32, n uint64) {
	b.shard(shard).apply(b.NowMS(), &storagev1.Command{
		PutQueue: &storagev1.QueueSettings{Name: "q", Version: n, ExactKeyChanges: n, ExactKeyLimits: n%2 == 1},
	})
}

func createWithFairnessKey(idempotencyKey string) *carillonv1.CreateJobRequest {
	return &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Queue: "q", FairnessKey: "k"}, IdempotencyKey: idempotencyKey}
}

// interleavingBackend calls a function before each proposal.
type interleavingBackend struct {
	*fakeBackend
	before func()
}

func (b *interleavingBackend) Do(ctx context.Context, id uint32, cmd *storagev1.Command) (result.Result, error) {
	b.before()
	return b.fakeBackend.Do(ctx, id, cmd)
}

func (b *interleavingBackend) DoAll(ctx context.Context, cmds []shard.Command) []shard.Outcome {
	b.before()
	return b.fakeBackend.DoAll(ctx, cmds)
}

// Between any two proposals of a try, the setting may change in some shards, and another try may run.
func TestACreateHasOneResultWhileExactKeyLimitsChange(t *testing.T) {
	b := &interleavingBackend{fakeBackend: newFakeBackend(2)}
	s, rng := withHandlers(must(assembleOn(b, Options{}))), rand.New(rand.NewPCG(1, 2))
	changes, isTagged := uint64(1), map[bool]int{}
	for i := range 1000 {
		req, ids, tries := createWithFairnessKey(fmt.Sprint(i)), map[string]bool{}, 0
		try := func() {
			if tries++; rng.IntN(2) == 0 {
				res := must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{req}}))
				if r := res.Results[0]; r.GetError().GetCode() != "unavailable" {
					ids[r.GetReceipt().GetId()] = true
				}
			} else if res, err := s.CreateJob(t.Context(), req); err == nil {
				ids[res.Id] = true
			} else {
				wantCode(t, err, connect.CodeUnavailable)
			}
		}
		b.before = func() {
			for rng.IntN(2) == 0 {
				changes += rng.Uint64N(2)
				b.switchExactKeys(1+rng.Uint32N(2), changes)
			}
			if tries < 5 && rng.IntN(3) == 0 {
				try()
			}
		}
		for tries < 3 || len(ids) == 0 {
			try()
		}
		if len(ids) != 1 || ids[""] {
			t.Fatalf("create %d got the ids %v", i, ids)
		}
		for id := range ids {
			isTagged[strings.HasPrefix(id, "{k}")]++
		}
	}
	if len(isTagged) != 2 {
		t.Errorf("the jobs by whether they are tagged: %v", isTagged)
	}
}

func TestATaggedJobsReceiptOutlastsItsDeadlineAndADrain(t *testing.T) {
	s, req := newScene(t, 4), createWithFairnessKey("a")
	must(s.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "q", ExactKeyLimits: true}}))
	req.CreateBefore = timestamppb.New(time.UnixMilli(startMS + 1000))
	first := must(s.CreateJob(t.Context(), req)).Id
	s.b.pass(2000)
	must(s.UpdateQueue(t.Context(), &carillonv1.UpdateQueueRequest{Name: "q", Queue: &carillonv1.QueuePatch{Draining: new(true)}}))
	if again := must(s.CreateJob(t.Context(), req)).Id; again != first || !strings.HasPrefix(first, "{k}") {
		t.Errorf("the tries got %s and %s", first, again)
	}
}

func TestAnIdempotencyKeyOfAnExactQueueCannotCreateASecondJob(t *testing.T) {
	s := newScene(t, 2)
	switchAll := func(n uint64) {
		s.b.switchExactKeys(1, n)
		s.b.switchExactKeys(2, n)
	}
	switchAll(1)
	first := must(s.CreateJob(t.Context(), createWithFairnessKey("a"))).Id
	for _, changes := range []uint64{1, 2} {
		switchAll(changes)
		for job, field := range map[*carillonv1.JobSpec]string{
			{Queue: "q", FairnessKey: "other"}: "fairness_key", {Queue: "q"}: "fairness_key", {Queue: "other", FairnessKey: "k"}: "queue",
		} {
			_, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: job, IdempotencyKey: "a"})
			if wantCode(t, err, connect.CodeAlreadyExists); !strings.Contains(fmt.Sprint(conflictFields(t, err)), field) {
				t.Errorf("the error does not name the difference: %v", err)
			}
		}
		if again := must(s.CreateJob(t.Context(), createWithFairnessKey("a"))).Id; again != first {
			t.Errorf("the tries got %s and %s", first, again)
		}
	}
}
