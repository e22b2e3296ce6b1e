package rpc

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// movingJob is in the last eighth of the slots of shard 1, so it goes to the other child in three successive splits.
var movingJob = func() string {
	for i := 0; ; i++ {
		if id := fmt.Sprint("moving-", i); keys.Slot(limits.DefaultName, id)/(keys.Slots/16) == 7 {
			return id
		}
	}
}()

// newFilledSplitScene returns a scene with dead, ready and waiting jobs, in which movingJob has failed eight times.
func newFilledSplitScene(t *testing.T) *splitScene {
	s := newSplitScene(t)
	s.create(&carillonv1.JobSpec{Id: movingJob, Schedule: cronJob(&carillonv1.Cron{Lines: []string{"@yearly"}})})
	for i := range 16 {
		s.failForGood(fmt.Sprint("dead-", i))
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint("ready-", i), Schedule: in(0), Queue: "unserved"})
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint("waiting-", i), Schedule: in(2 * time.Hour)})
	}
	for range 8 {
		s.b.pass(1)
		s.failMovingJob()
	}
	s.b.pass(time.Hour.Milliseconds())
	return s
}

// failMovingJob runs movingJob once, without moving the clock, and returns the id of the failed execution.
func (s *splitScene) failMovingJob() string {
	must(s.TriggerJob(s.t.Context(), &carillonv1.TriggerJobRequest{Id: movingJob}))
	lease := s.claimAll()[0]
	must(s.finish(lease, &carillonv1.Failed{Error: "no", NonRetryable: true}))
	return lease.ExecutionId
}

// listPage returns a page of three items, which are in the given field of the response, as text.
func listPage[Req, Res proto.Message](
	s *splitScene, call func(context.Context, Req) (Res, error), req Req, field protoreflect.Name, token string,
) (items []string, next string) {
	s.t.Helper()
	m := req.ProtoReflect()
	m.Set(m.Descriptor().Fields().ByName("page_size"), protoreflect.ValueOfInt32(3))
	m.Set(m.Descriptor().Fields().ByName("page_token"), protoreflect.ValueOfString(token))
	res, err := call(s.t.Context(), req)
	if err != nil {
		s.t.Fatal(err)
	}
	m = res.ProtoReflect()
	list := m.Get(m.Descriptor().Fields().ByName(field)).List()
	for i := range list.Len() {
		items = append(items, fmt.Sprint(list.Get(i).Message().Interface()))
	}
	return items, m.Get(m.Descriptor().Fields().ByName("next_page_token")).String()
}

var shardedLists = map[string]func(s *splitScene, token string) ([]string, string){
	"jobs": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.ListJobs, &carillonv1.ListJobsRequest{}, "jobs", token)
	},
	"stale jobs": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.ListJobs, &carillonv1.ListJobsRequest{Stale: true}, "jobs", token)
	},
	"executions": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.ListExecutions, &carillonv1.ListExecutionsRequest{}, "executions", token)
	},
	"newest jobs": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.ListJobs, &carillonv1.ListJobsRequest{NewestFirst: true}, "jobs", token)
	},
	"newest executions": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.ListExecutions, &carillonv1.ListExecutionsRequest{NewestFirst: true}, "executions", token)
	},
	"executions of a job": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.ListExecutions, &carillonv1.ListExecutionsRequest{JobId: movingJob}, "executions", token)
	},
	"history": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.GetJobHistory, &carillonv1.GetJobHistoryRequest{Id: movingJob}, "executions", token)
	},
	"occurrences": func(s *splitScene, token string) ([]string, string) {
		req := &carillonv1.ListOccurrencesRequest{Id: movingJob, From: convert.Time(startMS), To: convert.Time(s.b.now), AllKinds: true}
		return listPage(s, s.ListOccurrences, req, "occurrences", token)
	},
	"upcoming runs": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.services.activity.ListUpcomingRuns, &carillonv1.ListUpcomingRunsRequest{}, "runs", token)
	},
	"failures": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.services.activity.ListFailures, &carillonv1.ListFailuresRequest{}, "failures", token)
	},
	"failures of a job": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.services.activity.ListFailures, &carillonv1.ListFailuresRequest{JobId: movingJob}, "failures", token)
	},
	"reconcile": func(s *splitScene, token string) ([]string, string) {
		return listPage(s, s.services.reconciler.Reconcile, &carillonv1.ReconcileRequest{From: convert.Time(startMS)}, "gaps", token)
	},
}

// splitAtView makes each of the shards split just before it is first read, in the middle of a call.
func (s *splitScene) splitAtView(parents ...uint32) {
	var mu sync.Mutex
	s.node.beforeView = func(id uint32) error {
		mu.Lock()
		defer mu.Unlock()
		if slices.Contains(parents, id) && s.node.Current().Has(id) {
			s.split(id)
		}
		return nil
	}
}

func TestEveryListResumesAcrossSplits(t *testing.T) {
	parents := []uint32{1, 3, 4, 5, 2}
	oneByOne := func(s *splitScene, page int) *splitScene {
		if page <= len(parents) {
			s.split(parents[page-1])
		}
		return s
	}
	// A plan runs after each page, and returns the node that serves the next.
	plans := map[string]func(s *splitScene, page int) *splitScene{
		"one after each page": oneByOne,
		"at lagging nodes": func(s *splitScene, page int) *splitScene {
			if oneByOne(s, page); page%2 == 0 {
				return s.lagging()
			}
			return s
		},
		"all between two pages": func(s *splitScene, page int) *splitScene {
			if page == 2 {
				s.split(parents...)
			}
			return s
		},
		"during a page": func(s *splitScene, _ int) *splitScene {
			s.splitAtView(parents...)
			return s
		},
	}
	for name, list := range shardedLists {
		for when, plan := range plans {
			t.Run(name+"/"+when, func(t *testing.T) {
				s := newFilledSplitScene(t)
				all := func(plan func(*splitScene, int) *splitScene) []string {
					all, token := list(s, "")
					for page := 1; token != "" && page < 100; page++ {
						items, next := list(plan(s, page), token)
						all, token = append(all, items...), next
					}
					return slices.Sorted(slices.Values(all))
				}
				want := all(func(s *splitScene, _ int) *splitScene { return s })
				if got := all(plan); len(want) < 8 || !slices.Equal(got, want) {
					t.Errorf("the %d items differ from the %d before the splits", len(got), len(want))
				}
			})
		}
	}
}

func TestATokenOfANewerMapIsNotRejectedWhileTheNodeCannotCatchUp(t *testing.T) {
	s := newFilledSplitScene(t)
	s.split(1)
	_, token := shardedLists["jobs"](s, "")
	s.b.failView = &shard.Unavailable{Reason: "no quorum"}
	_, err := s.lagging().ListJobs(t.Context(), &carillonv1.ListJobsRequest{PageToken: token})
	wantCode(t, err, connect.CodeUnavailable)
}

func TestAJobsFailuresComeFromEveryLogThatItHasBeenIn(t *testing.T) {
	s := newSplitScene(t)
	s.create(&carillonv1.JobSpec{Id: movingJob, Schedule: cronJob(&carillonv1.Cron{Lines: []string{"@yearly"}})})
	want := []string{s.failMovingJob()}
	for _, parent := range []uint32{1, 3, 4} {
		s.split(parent)
		want = slices.Insert(want, 0, s.failMovingJob())
	}
	for _, job := range []string{movingJob, ""} {
		got, _ := s.allFailures(&carillonv1.ListFailuresRequest{JobId: job, PageSize: 1})
		if !slices.EqualFunc(got, want, func(f *carillonv1.Failure, id string) bool { return f.ExecutionId == id }) {
			t.Errorf("the failures are %v, want those of %q", got, want)
		}
	}
}

func TestASplitDuringAReadDoesNotChangeItsResult(t *testing.T) {
	ctx := t.Context()
	for name, read := range map[string]func(*splitScene) any{
		"job":    func(s *splitScene) any { return s.job(movingJob) },
		"queues": func(s *splitScene) any { return must(s.ListQueues(ctx, &carillonv1.ListQueuesRequest{})) },
		"counts": func(s *splitScene) any {
			return must(new(reads.QueueCounter).Queue(ctx, s.node, limits.DefaultName, reads.CountMode{Stale: true}, 1)).Backlog(limits.DefaultName)
		},
		"drain": func(s *splitScene) any {
			return must(reads.DrainingBacklog(ctx, s.node, "unserved", reads.CountMode{}, 0))
		},
		"dead letters": func(s *splitScene) any {
			return must(s.services.backlog.GroupDeadLetters(ctx, &carillonv1.GroupDeadLettersRequest{}))
		},
		"load": func(s *splitScene) any {
			return must(s.services.activity.GetUpcomingLoad(ctx, &carillonv1.GetUpcomingLoadRequest{Horizon: durationpb.New(3 * time.Hour)})).Buckets
		},
		"elsewhere": func(s *splitScene) any {
			tenant := &storagev1.Selection{Tenant: limits.DefaultName}
			return must(reads.HasExecutionElsewhere(ctx, s.node, tenant, func(string) bool { return false }))
		},
		"finished jobs": func(s *splitScene) any {
			jobs := map[int]keys.JobRef{}
			for i := range 16 {
				jobs[i] = keys.JobRef{Tenant: limits.DefaultName, JobID: fmt.Sprint("dead-", i)}
			}
			return len(reads.FinishedJobs(ctx, s.node, jobs))
		},
		"level":      func(s *splitScene) any { return must(reads.HasLevel(ctx, s.node, bound.MaxLevel)) },
		"quarantine": func(s *splitScene) any { return must(reads.Quarantine(ctx, s.node)).State },
	} {
		s := newFilledSplitScene(t)
		want := fmt.Sprint(read(s))
		s.splitAtView(1, 4)
		if got := fmt.Sprint(read(s)); got != want || s.node.Current().Has(1) {
			t.Errorf("%s: got %s from the shards %v, want %s", name, got, s.node.Shards(), want)
		}
	}
}
