package integration

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// classWeights are those of priorities 0 to 9, as docs/guides/fairness-and-limits.md declares them.
var classWeights = [10]int{2, 3, 5, 7, 10, 15, 22, 33, 50, 75}

// TestDrillATenantFloodsTheWorkers: a tenant has far more urgent work than the workers of three nodes can do, and others have less urgent work
// beside it. Each priority has its share all the same, the lowest waits at most ten times its fair time, and all of it ends done: as long as
// workers are what is scarce, and where a limit of the queue is that is smaller than the number of shards.
func TestDrillATenantFloodsTheWorkers(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]int{"few workers": 0, "a limit of 10": 10} {
		t.Run(name, func(t *testing.T) {
			const stretch = 1000 // of turns, while each shard has something of each priority
			f := startFleet(t, 3)
			f.nodes[0].awaitStatus(20*time.Second, "three voters everywhere", whole)
			places := 4
			if limit > 0 {
				f.nodes[0].cli("queues", "create", "busy", "--concurrency", strconv.Itoa(limit))
				places = 20
			}
			sum := 0
			for _, w := range classWeights {
				sum += w
			}
			n := [10]int{}
			for p, w := range classWeights {
				n[p] = 2*stretch*w/sum + 20
			}
			n[9] = 2 * stretch
			all, began := 0, time.Now()
			for p, jobs := range n {
				f.nodes[0].pile("busy", p, jobs)
				all += jobs
			}
			order := f.runAll("busy", all, places)
			checkClasses(t, order[:stretch])
			f.nodes[1].reconcile(began, all)
		})
	}
}

// pile makes n jobs of a priority ready: the most urgent are of one tenant, the others of five.
func (s *server) pile(queue string, priority, n int) {
	s.t.Helper()
	p := uint32(priority)
	for first := 0; first < n; first += 1000 {
		req := &carillonv1.BatchCreateJobsRequest{RequestId: fmt.Sprint(queue, priority, "-", first)}
		for i := first; i < min(n, first+1000); i++ {
			tenant := "flood"
			if priority < 9 {
				tenant = fmt.Sprint("t", i%5)
			}
			req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
				Id: fmt.Sprint("p", priority, "-", i), Tenant: tenant, Queue: queue, Priority: &p,
				Schedule: &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: &durationpb.Duration{}}},
			}})
		}
		for _, r := range call(s.t, s.jobs().BatchCreateJobs, req).GetResults() {
			if r.GetError() != nil {
				s.t.Fatal(r.GetError())
			}
		}
	}
}

// runAll runs n executions with a Go worker at each node, and returns their priorities in the order of their starts.
func (f *fleet) runAll(queue string, n, places int) (order []int) {
	f.t.Helper()
	f.nodes[0].awaitReadyIn(queue, n)
	ctx, stop := context.WithTimeout(f.t.Context(), 2*time.Minute)
	defer stop()
	var mu sync.Mutex
	var workers sync.WaitGroup
	done := 0
	for _, node := range f.nodes {
		c := goClient(f.t, node.addr)
		w := client.NewWorker(c, client.WorkerConfig{
			Queues: []string{queue}, Concurrency: places, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler),
		}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			mu.Lock()
			order = append(order, int(e.Priority))
			mu.Unlock()
			select {
			case <-ctx.Done():
			case <-time.After(5 * time.Millisecond):
			}
			mu.Lock()
			defer mu.Unlock()
			if done++; done == n {
				stop()
			}
			return nil, nil
		})
		workers.Go(func() {
			if err := w.Run(ctx); err != nil {
				f.t.Error(err)
			}
		})
	}
	workers.Wait()
	if done != n {
		f.t.Fatalf("%d of %d are done", done, n)
	}
	return order
}

// awaitReadyIn waits until n executions of a queue wait for workers.
func (s *server) awaitReadyIn(queue string, n int) {
	s.t.Helper()
	await(s.t, time.Minute, "all of it is ready", func() bool {
		for _, q := range call(s.t, s.queues().ListQueues, &carillonv1.ListQueuesRequest{}).GetQueues() {
			if q.GetName() == queue {
				return q.GetBacklog().GetReady() == uint64(n)
			}
		}
		return false
	})
}

// checkClasses wants each priority to have its share of the order within a twentieth, or four turns. Its k-th comes within ten times the turns after
// which that is fair, and within ten times its fair gap after the one before, or 100 turns: the starts of all that are leased together come in any order.
func checkClasses(t *testing.T, order []int) {
	t.Helper()
	sum := 0
	for _, w := range classWeights {
		sum += w
	}
	for p, w := range classWeights {
		had, since, gap, wait := 0, 0, 0, 0.0
		share := float64(w) / float64(sum)
		for i, priority := range order {
			since++
			gap = max(gap, since)
			if priority == p {
				had, since = had+1, 0
				wait = max(wait, float64(i+1)*share/float64(had))
			}
		}
		want, say := share*float64(len(order)), t.Logf
		if miss := float64(had) - want; max(miss, -miss) > max(want/20, 4) || wait > 10 || float64(gap) > max(10/share, 100) {
			say = t.Errorf
		}
		say("priority %d had %d of %d, its share is %.1f; the longest wait was %.1f times the fair one, the longest gap %.1f times (%d turns)",
			p, had, len(order), want, wait, float64(gap)*share, gap)
	}
}
