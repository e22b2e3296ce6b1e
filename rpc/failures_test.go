package rpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// maxFailureLookups is the limit of package reads.
const maxFailureLookups = 2_000

// allFailures returns the failures on all pages of a list, and the number of pages.
func (s *scene) allFailures(req *carillonv1.ListFailuresRequest) (all []*carillonv1.Failure, pages int) {
	s.t.Helper()
	for pages = 1; pages < 1000; pages++ {
		res := must(s.services.activity.ListFailures(s.t.Context(), req))
		if req.PageSize != 0 && len(res.Failures) > int(req.PageSize) {
			s.t.Fatalf("a page has %d failures", len(res.Failures))
		}
		if all, req.PageToken = append(all, res.Failures...), res.NextPageToken; req.PageToken == "" {
			return all, pages
		}
	}
	s.t.Fatal("the list does not end")
	return nil, 0
}

// wantFailures checks a list, with each failure as "job attempt outcome error".
func (s *scene) wantFailures(req *carillonv1.ListFailuresRequest, want ...string) {
	s.t.Helper()
	var got []string
	all, _ := s.allFailures(req)
	for _, f := range all {
		got = append(got, strings.TrimSpace(fmt.Sprintf("%s %d %s %s", f.JobId, f.Attempt, strings.TrimPrefix(f.Outcome.String(), "OUTCOME_"), f.Error)))
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("the failures are %q, want %q", got, want)
	}
}

// failForGood creates a job and fails its first attempt without a retry, a millisecond after the previous one.
func (s *scene) failForGood(id string) {
	must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: id}), &carillonv1.Failed{Error: "no", NonRetryable: true}))
}

// newLevelOneScene returns a scene whose only shard writes its events as version 0.1.0 did.
func newLevelOneScene(t *testing.T) *scene {
	s := newScene(t, 1)
	sh := &fakeShard{id: 1, state: memoryState{}}
	sh.machine = fsm.Open(sh.id, sh.state)
	sh.apply(s.b.now, &storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1, Store: "store"}})
	s.b.shards[0] = sh
	return s
}

func TestEachUnsuccessfulAttemptIsListedOnce(t *testing.T) {
	for _, s := range []*scene{newScene(t, 1), newLevelOneScene(t)} {
		lease := s.claimOne(&carillonv1.JobSpec{Id: "a", Retry: &carillonv1.RetryPolicy{MaxAttempts: 4}})
		for _, outcome := range []any{
			&carillonv1.Failed{Error: "with backoff"},
			&carillonv1.Released{},
			&carillonv1.Snoozed{Delay: durationpb.New(0)},
			&carillonv1.Failed{Error: "without delay", RetryAfter: durationpb.New(0)},
			&carillonv1.Snoozed{Delay: durationpb.New(time.Second)},
			nil, // the lease is lost, and the execution becomes ready
			nil, // the lease is lost, and the execution is dead
		} {
			if outcome != nil {
				must(s.finish(lease, outcome))
			}
			s.b.pass(60_000)
			if leases := s.claimAll(); len(leases) > 0 {
				lease = leases[0]
			}
		}
		must(s.RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{lease.ExecutionId}}))
		must(s.finish(s.claimAll()[0], &carillonv1.Succeeded{}))
		for _, size := range []int32{0, 1} {
			s.wantFailures(&carillonv1.ListFailuresRequest{PageSize: size}, "a 6 LOST", "a 5 LOST", "a 3 FAILED without delay", "a 1 FAILED with backoff")
		}
		all, _ := s.allFailures(&carillonv1.ListFailuresRequest{})
		if f := all[3]; f.ExecutionId != lease.ExecutionId || f.Queue != limits.DefaultName || f.Worker != "w" || f.Tenant != limits.DefaultName ||
			f.State != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED || f.Time.AsTime().UnixMilli() != startMS+1 {
			t.Errorf("the first failure is %v", f)
		}
	}
}

func TestTimedOutAttemptsAreListedOnce(t *testing.T) {
	s := newScene(t, 1)
	s.claimOne(&carillonv1.JobSpec{Id: "a", AttemptTimeout: durationpb.New(time.Second), Retry: &carillonv1.RetryPolicy{MaxAttempts: 2}})
	s.b.pass(20_000)
	s.b.pass(20_000)
	s.claimAll()
	s.b.pass(20_000)
	all, _ := s.allFailures(&carillonv1.ListFailuresRequest{PageSize: 1})
	for i, f := range all {
		if f.Outcome != carillonv1.Outcome_OUTCOME_TIMED_OUT || f.Attempt != uint32(2-i) || f.Error == "" {
			t.Errorf("failure %d is %v", i, f)
		}
	}
	if len(all) != 2 {
		t.Errorf("the failures are %v", all)
	}
}

func TestFailuresOfAllShardsArePagedNewestFirst(t *testing.T) {
	s := newScene(t, 4)
	for round := range 5 { // the failures of a round share a millisecond
		for i := range 12 {
			s.create(&carillonv1.JobSpec{Id: fmt.Sprintf("%d-%d", round, i), Schedule: in(0)})
		}
		s.b.pass(1)
		for _, lease := range s.claimAll() {
			must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
		}
	}
	for _, size := range []int32{1, 7, 60, 1000} {
		all, _ := s.allFailures(&carillonv1.ListFailuresRequest{PageSize: size})
		jobs := map[string]bool{}
		for _, f := range all {
			jobs[f.JobId] = true
		}
		newestFirst := func(a, b *carillonv1.Failure) int { return b.Time.AsTime().Compare(a.Time.AsTime()) }
		if len(all) != 60 || len(jobs) != 60 || !slices.IsSortedFunc(all, newestFirst) {
			t.Errorf("pages of %d have %d failures of %d jobs: %v", size, len(all), len(jobs), all)
		}
	}
}

func TestFailuresAreFiltered(t *testing.T) {
	s := newScene(t, 4)
	s.failForGood("a")
	s.failForGood("b")
	since := convert.Time(s.b.now)
	s.create(&carillonv1.JobSpec{Id: "mail", Queue: "mail", Schedule: in(0)})
	s.create(&carillonv1.JobSpec{Id: "foreign", Tenant: "acme", Queue: "mail", Schedule: in(0)})
	s.b.pass(1)
	for _, lease := range must(s.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"mail"}, MaxExecutions: 2})).Leases {
		must(s.finish(lease, &carillonv1.Failed{}))
	}
	s.wantFailures(&carillonv1.ListFailuresRequest{Since: since}, "mail 1 FAILED", "b 1 FAILED_FINAL no")
	s.wantFailures(&carillonv1.ListFailuresRequest{Before: since}, "a 1 FAILED_FINAL no")
	s.wantFailures(&carillonv1.ListFailuresRequest{JobId: "a"}, "a 1 FAILED_FINAL no")
	s.wantFailures(&carillonv1.ListFailuresRequest{Queue: "mail"}, "mail 1 FAILED")
	s.wantFailures(&carillonv1.ListFailuresRequest{Tenant: "acme"}, "foreign 1 FAILED")

	token := must(s.services.activity.ListFailures(t.Context(), &carillonv1.ListFailuresRequest{PageSize: 1})).NextPageToken
	for _, req := range []*carillonv1.ListFailuresRequest{
		{PageToken: token, Queue: "mail"}, {PageToken: "x"}, {PageSize: limits.MaxPageSize + 1}, {Queue: "a b"}, {Since: convert.Time(-1)},
	} {
		_, err := s.services.activity.ListFailures(t.Context(), req)
		wantCode(t, err, connect.CodeInvalidArgument)
	}
}

func TestAFailureOutlivesItsExecution(t *testing.T) {
	s := newScene(t, 1)
	s.failForGood("a")
	must(s.PurgeDeadLetters(t.Context(), &carillonv1.PurgeDeadLettersRequest{ExecutionIds: []string{s.onlyExecutionID("a")}}))
	s.wantFailures(&carillonv1.ListFailuresRequest{}, "a 1 FAILED")
}

// appendEvents writes records with the same events into a shard's log, as a busy shard would.
func (s *scene) appendEvents(shard uint32, records int, events []*storagev1.Event) {
	sh := s.b.shard(shard)
	meta := sh.machine.Meta()
	record := must((&storagev1.EventRecord{AtMs: meta.ClockMs, Events: events}).MarshalVT())
	for range records {
		sh.state.Set(keys.Event(meta.EventOffset), record)
		meta.EventOffset++
	}
	sh.state.Set(keys.Meta(), must(meta.MarshalVT()))
}

func TestAFailureIsFoundBehindManySuccesses(t *testing.T) {
	s := newScene(t, 2)
	var want []string
	for i := range 6 {
		s.failForGood(fmt.Sprint(i))
		want = slices.Insert(want, 0, fmt.Sprint(i, " 1 FAILED_FINAL no"))
	}
	s.b.pass(1)
	success := &storagev1.Event{
		Type: storagev1.EventType_EVENT_TYPE_SUCCEEDED, Tenant: limits.DefaultName, JobId: strings.Repeat("x", 26), NominalMs: startMS, Fencing: 1 << 20,
	}
	s.appendEvents(1, 1000, slices.Repeat([]*storagev1.Event{success}, 1000))
	first := must(s.services.activity.ListFailures(t.Context(), &carillonv1.ListFailuresRequest{}))
	if len(first.Failures) != 0 || first.NextPageToken == "" {
		t.Errorf("the first page is %v; it must stop within the successes, before the other shard's older failures", first)
	}
	s.wantFailures(&carillonv1.ListFailuresRequest{}, want...)
}

func TestFailureLookupsAreBounded(t *testing.T) {
	s := newScene(t, 1)
	s.failForGood("a")
	var retries []*storagev1.Event
	for i := range maxFailureLookups + 1 {
		retries = append(retries, &storagev1.Event{
			Type: storagev1.EventType_EVENT_TYPE_READY, Tenant: limits.DefaultName, JobId: "gone", Fencing: uint64(100 + i),
		})
	}
	s.appendEvents(1, 1, retries)
	if all, pages := s.allFailures(&carillonv1.ListFailuresRequest{}); len(all) != 1 || pages != 2 {
		t.Errorf("%d pages have %v", pages, all)
	}
}

func TestFailuresSayWhenEventsWereTrimmed(t *testing.T) {
	for _, s := range []*scene{newScene(t, 1), newLevelOneScene(t)} {
		knownFrom := func(sinceMS int64) int64 {
			res := must(s.services.activity.ListFailures(t.Context(), &carillonv1.ListFailuresRequest{Since: convert.OptionalTime(sinceMS)}))
			return res.KnownFrom.AsTime().UnixMilli()
		}
		s.failForGood("old")
		oldMS := s.b.now
		if got := knownFrom(0); got != 0 {
			t.Errorf("a whole log is known from %d", got)
		}
		s.b.pass(10_000)
		s.failForGood("new")
		must(s.b.Do(t.Context(), 1, &storagev1.Command{Housekeep: &storagev1.Housekeep{EventsMaxAgeMs: 5000}}))
		s.wantFailures(&carillonv1.ListFailuresRequest{}, "new 1 FAILED_FINAL no")
		if got := knownFrom(oldMS); got <= oldMS || got > s.b.now || knownFrom(0) != got || knownFrom(got) != 0 {
			t.Errorf("a log trimmed after %d is known from %d", oldMS, got)
		}
		if s.b.shard(1).machine.Meta().Level == bound.MaxLevel && knownFrom(oldMS+1) != 0 {
			t.Error("the time in which nothing happened is reported as trimmed")
		}
	}
}
