package integration

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// classWeights are those of priorities 0 to 9, as docs/guides/fairness-and-limits.md declares them.
var classWeights = [10]int{2, 3, 5, 7, 10, 15, 22, 33, 50, 75}

// TestDrillATenantFloodsTheWorkers: a tenant has far more urgent work than the workers of three nodes can do, and others have less urgent work
// beside it. Each priority has its share all the same, the lowest waits at most ten times its fair time, and all of it ends done: as long as
// workers are what is scarce, and where a limit of the queue is that is smaller than the number of shards.
func TestDrillATenantFloodsTheWorkers(t *testing.T) {
	aloneAtFullSize(t)
	for name, limit := range map[string]int{"few workers": 0, "a limit of 10": 10} {
		t.Run(name, func(t *testing.T) {
			const stretch = 1000 // of turns, while each leader has something of each priority
			// Shares hold for each leader, so none may run out of a priority. Three workers whose claims are filled take up to 192 jobs
			// for each shard of a leader before they visit another. With five shards, that would be most of the leader's jobs.
			shards, places := "6", 4
			if limit > 0 {
				shards, places = "16", 20
			}
			f := startFleet(t, 3, "--shards", shards)
			f.nodes[0].awaitStatus("three voters everywhere", whole)
			if limit > 0 {
				f.nodes[0].cli("queues", "create", "busy", "--concurrency", strconv.Itoa(limit))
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
			f.nodes[0].awaitReadyIn("busy", all)
			order := f.run("busy", testtier.Size(stretch, all), places)
			checkClasses(t, order[:stretch])
			if limit > 0 {
				f.nodes[0].cli("queues", "update", "busy", "--concurrency", "0")
			}
			f.nodes[0].drain([]string{"busy"}, all-len(order), succeed)
			f.nodes[1].reconcile(began, all)
		})
	}
}

// pile makes n jobs of a priority ready: the most urgent are of one tenant, the others of five.
func (s *server) pile(queue string, priority, n int) {
	s.t.Helper()
	p := uint32(priority)
	s.createMany(n, func(i int) *carillonv1.JobSpec {
		tenant := "flood"
		if priority < 9 {
			tenant = fmt.Sprint("t", i%5)
		}
		return &carillonv1.JobSpec{Id: fmt.Sprint("p", priority, "-", i), Tenant: tenant, Queue: queue, Priority: &p, Schedule: in(0)}
	})
}

// run runs at least n executions with a Go worker at each node, and returns their priorities in the order of their starts.
func (f *fleet) run(queue string, n, places int) (order []int) {
	f.t.Helper()
	var mu sync.Mutex
	config := client.WorkerConfig{Queues: []string{queue}, Concurrency: places, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	var stops []func()
	for i, node := range f.nodes {
		// The name decides the order in which a worker visits the leaders, and the default name contains the process id.
		config.Name = fmt.Sprint("worker-", i)
		stops = append(stops, goWorker(f.t, node.addr, config, func(_ context.Context, e *client.Execution) ([]byte, error) {
			mu.Lock()
			order = append(order, int(e.Priority))
			mu.Unlock()
			time.Sleep(5 * time.Millisecond)
			return nil, nil
		}))
	}
	for started := 0; started < n; {
		await(f.t, "more executions start", func() bool {
			mu.Lock()
			defer mu.Unlock()
			before := started
			started = len(order)
			return started > before
		})
	}
	for _, stop := range stops {
		stop()
	}
	return order
}

// awaitReadyIn waits until n executions of a queue wait for workers.
func (s *server) awaitReadyIn(queue string, n int) {
	s.t.Helper()
	await(s.t, "all of it is ready", func() bool {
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
// The default tier allows three times that error in a share, because a busy machine causes elections and each restarts a leader's rotation.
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
		if miss := float64(had) - want; max(miss, -miss) > testtier.Size(3.0, 1)*max(want/20, 4) || wait > 10 || float64(gap) > max(10/share, 100) {
			say = t.Errorf
		}
		say("priority %d had %d of %d, its share is %.1f; the longest wait was %.1f times the fair one, the longest gap %.1f times (%d turns)",
			p, had, len(order), want, wait, float64(gap)*share, gap)
	}
}
