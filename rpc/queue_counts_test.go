package rpc

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These limits are those of package reads.
const (
	maxCounted       = 5_000
	maxReadyCounted  = 1_000
	maxUncachedCount = 500
	countLifetime    = 3 * time.Second
)

// fillQueue creates n one-shot jobs named PREFIX-I that are due after delay.
func (s *scene) fillQueue(queue, prefix string, n int, delay time.Duration) {
	s.t.Helper()
	batch := &carillonv1.BatchCreateJobsRequest{}
	for i := range n {
		batch.Items = append(batch.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
			Id: fmt.Sprintf("%s-%05d", prefix, i), Queue: queue, Schedule: in(delay), Lease: durationpb.New(time.Hour),
		}})
	}
	for _, result := range must(s.BatchCreateJobs(s.t.Context(), batch)).Results {
		if result.GetError() != nil {
			s.t.Fatal(result)
		}
	}
}

// startInQueue creates n jobs and leases them.
func (s *scene) startInQueue(queue, prefix string, n int) (leases []*carillonv1.Lease) {
	s.t.Helper()
	s.fillQueue(queue, prefix, n, 0)
	for len(leases) < n {
		s.b.pass(1)
		got := must(s.Claim(s.t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{queue}, MaxExecutions: 200})).Leases
		if leases = append(leases, got...); len(got) == 0 {
			s.t.Fatalf("only %d of %d executions could be claimed", len(leases), n)
		}
	}
	return leases
}

var (
	failForAnHour   = &carillonv1.Failed{Error: "try later", RetryAfter: durationpb.New(time.Hour)}
	failPermanently = &carillonv1.Failed{Error: "hopeless", NonRetryable: true}
)

func (s *scene) finishAll(leases []*carillonv1.Lease, outcome any) {
	for _, lease := range leases {
		must(s.finish(lease, outcome))
	}
}

// countsText formats the ready, running, retrying and dead counts.
func countsText(b *carillonv1.QueueBacklog) string {
	plus := map[bool]string{true: "+"}
	return fmt.Sprintf("%d%s %d%s %d%s %d%s", b.Ready, plus[b.ReadyIsMore], b.Running, plus[b.RunningIsMore],
		b.Retrying, plus[b.RetryingIsMore], b.Dead, plus[b.DeadIsMore])
}

func (s *scene) expectCounts(queue string, countAll bool, want string) *carillonv1.QueueBacklog {
	s.t.Helper()
	b := must(s.GetQueue(s.t.Context(), &carillonv1.GetQueueRequest{Name: queue, WithCounts: true, CountAll: countAll})).Queue.Backlog
	if got := countsText(b); got != want {
		s.t.Errorf("queue %s, count_all %v: got %s, want %s", queue, countAll, got, want)
	}
	return b
}

func TestEveryQueueWithExecutionsIsListedWithItsCounts(t *testing.T) {
	s := newScene(t, 4)
	mixed := s.startInQueue("mixed", "m", 9)
	s.finishAll(mixed[:3], failForAnHour)
	s.finishAll(mixed[3:7], failPermanently)
	s.startInQueue("running", "a", 1)
	s.finishAll(s.startInQueue("retrying", "b", 1), failForAnHour)
	s.finishAll(s.startInQueue("dead", "c", 1), failPermanently)
	s.finishAll(s.startInQueue("done", "d", 1), &carillonv1.Succeeded{})
	s.fillQueue("mixed", "ready", 1, 0)
	s.b.pass(1)
	want := map[string]string{"mixed": "1 2 3 4", "running": "0 1 0 0", "retrying": "0 0 1 0", "dead": "0 0 0 1"}
	for _, size := range []int32{1, 100} {
		all, _ := s.queues(size)
		got := map[string]string{}
		for _, q := range all {
			got[q.Name] = countsText(q.Backlog)
		}
		if !maps.Equal(got, want) || len(all) != len(want) {
			t.Errorf("pages of %d: got %v, want %v", size, got, want)
		}
	}
	for queue, counts := range want {
		s.expectCounts(queue, false, counts)
	}
	s.expectCounts("done", false, "0 0 0 0") // its worker may return
	_, err := s.GetQueue(t.Context(), &carillonv1.GetQueueRequest{Name: "unused", WithCounts: true})
	wantCode(t, err, connect.CodeNotFound)
	_, err = s.GetQueue(t.Context(), &carillonv1.GetQueueRequest{Name: "mixed"})
	wantCode(t, err, connect.CodeNotFound)
}

func TestCappedCountsSaySoAndCountAllIsExact(t *testing.T) {
	s := newScene(t, 16)
	s.startInQueue("big", "{one-shard}a", maxCounted)
	s.expectCounts("big", false, "0 5000 0 0")
	s.startInQueue("small", "{one-shard}b", 1)
	s.fillQueue("big", "{one-shard}c", maxReadyCounted+1, 0)
	for range 10 {
		s.b.pass(countLifetime.Milliseconds())
	}
	s.expectCounts("big", false, "1000+ 5000+ 0 0")
	s.expectCounts("big", true, "1001 5000 0 0")
	s.expectCounts("small", true, "0 1 0 0")
	if res := must(s.ListQueues(t.Context(), &carillonv1.ListQueuesRequest{AllStates: true})); !res.Incomplete || len(res.Queues) != 1 {
		t.Errorf("the capped list is %v", res)
	}
	res := must(s.ListQueues(t.Context(), &carillonv1.ListQueuesRequest{CountAll: true, AllStates: true}))
	if res.Incomplete || len(res.Queues) != 2 || countsText(res.Queues[0].Backlog) != "1001 5000 0 0" {
		t.Errorf("the exact list is %v", res)
	}
}

func TestASingleShardCountsBeyondTheLimitsOfOneAmongSixteen(t *testing.T) {
	s := newScene(t, 1)
	s.startInQueue("q", "a", maxCounted+1)
	s.fillQueue("q", "b", maxReadyCounted+1, 0)
	s.fillQueue("q", "c", maxCounted, time.Hour)
	for range 10 {
		s.b.pass(1)
	}
	s.expectCounts("q", false, "1001 5001 0 0")
	must(s.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "q"}}))
	must(s.UpdateQueue(t.Context(), &carillonv1.UpdateQueueRequest{Name: "q", Queue: &carillonv1.QueuePatch{Draining: new(true)}}))
	b := must(s.GetQueue(t.Context(), &carillonv1.GetQueueRequest{Name: "q"})).Queue.Backlog
	if b.ReadyIsMore || b.Left.More || b.Left.Waiting != maxCounted {
		t.Errorf("the draining queue has %v", b)
	}
}

func TestOnlyExpensiveCountsAreCachedAndOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 1)
		s.startInQueue("q", "a", maxUncachedCount-1)
		s.expectCounts("q", false, "0 499 0 0")
		s.startInQueue("q", "b", 1)
		s.expectCounts("q", false, "0 500 0 0")
		leases := s.startInQueue("q", "c", 3)
		taken := s.expectCounts("q", false, "0 503 0 0").CountTime.AsTime()

		s.finishAll(leases[:1], failPermanently)
		s.b.pass(countLifetime.Milliseconds() - 1)
		if at := s.expectCounts("q", false, "0 503 0 1").CountTime.AsTime(); !at.Equal(taken) {
			t.Errorf("a count of %v is reported as one of %v", taken, at)
		}
		s.expectCounts("q", true, "0 502 0 1")
		s.b.pass(1)
		s.expectCounts("q", false, "0 502 0 1")

		s.finishAll(leases[1:2], failPermanently)
		time.Sleep(countLifetime) // the node's clock stands still
		s.expectCounts("q", false, "0 501 0 2")
	})
}

func TestAnInterruptedCountFails(t *testing.T) {
	s := newScene(t, 1)
	s.startInQueue("q", "a", maxUncachedCount+1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := s.ListQueues(ctx, &carillonv1.ListQueuesRequest{})
	wantCode(t, err, connect.CodeCanceled)
	s.expectCounts("q", false, "0 501 0 0")
}

// scanCounter counts the rows of each kind that scans return.
type scanCounter struct {
	rows.Reader
	rows map[byte]int
}

func (r scanCounter) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.Reader.Scan(start, end, func(key, value []byte) bool {
		r.rows[key[0]]++
		return fn(key, value)
	})
}

func TestCountingRetriesReadsNoOtherTimersAndKeepsItsLimits(t *testing.T) {
	s := newScene(t, 1)
	s.fillQueue("later", "later", 100, time.Minute)
	for _, queue := range []string{"a", "b", "c"} {
		s.finishAll(s.startInQueue(queue, queue, 1), failForAnHour)
	}
	r := scanCounter{s.b.shard(1).state, map[byte]int{}}
	for limits, want := range map[query.CountLimits][]string{
		{Executions: 3, Bytes: 1 << 20, Queues: 3}: {"a", "b", "c"},
		{Executions: 2, Bytes: 1 << 20, Queues: 3}: {"a", "b"},
		{Executions: 3, Bytes: 1 << 20, Queues: 2}: {"a", "b"},
		{Executions: 3, Bytes: 1, Queues: 3}:       {"a"},
	} {
		got := query.CountByQueue(r, rows.ReadMeta(r), query.CountedRetrying, limits)
		if !slices.Equal(slices.Sorted(maps.Keys(got.ByQueue)), want) || got.More != (len(want) < 3) {
			t.Errorf("%+v: got %+v", limits, got)
		}
	}
	if n := r.rows[keys.KindTimer]; n != 0 {
		t.Errorf("%d timers were scanned", n)
	}
}
