package integration

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// load makes n jobs due at once, of four fairness keys if there are few, each with a tag of its own.
func (s *server) load(queue string, n int) {
	s.t.Helper()
	keys := 4
	if n > 100 {
		keys = n
	}
	s.createMany(n, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprintf("{%s-%d}-%d", queue, i%keys, i), Queue: queue, FairnessKey: fmt.Sprint(i % keys), Schedule: in(0)}
	})
}

// runLimited runs n executions of a queue with many more workers than its limits allow. The first ones do not end until concurrency
// of them run at once, so the test hangs if a limit cannot be used in full.
func runLimited(t *testing.T, queue string, n, concurrency int, addrs ...string) {
	t.Helper()
	var started atomic.Int64
	filling, filled := context.WithCancel(t.Context())
	defer filled()
	config := client.WorkerConfig{Queues: []string{queue}, Concurrency: 200, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	stop := goWorker(t, strings.Join(addrs, ","), config, func(context.Context, *client.Execution) ([]byte, error) {
		started.Add(1)
		<-filling.Done()
		if concurrency > 1 {
			time.Sleep(100 * time.Millisecond) // Leases beyond the limit would overlap.
		}
		return nil, nil
	})
	await(t, "the limit is used", func() bool { return started.Load() >= int64(concurrency) })
	filled()
	await(t, "all have started", func() bool { return started.Load() >= int64(n) })
	stop()
}

// TestQueueConcurrency: no more of a queue run at once than it says, in the whole cluster, and that many do.
func TestQueueConcurrency(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	s.cli("queues", "create", "narrow", "--concurrency", "20")
	s.load("narrow", 120)
	runLimited(t, "narrow", 120, 20, s.addr)
	most, used := s.leased("narrow")
	t.Logf("at most %d leased at once, %.1f on average", most, used)
	if most != 20 {
		t.Errorf("at most %d leased at once, %.1f on average; the limit is 20", most, used)
	}
	s.cli("queues", "update", "narrow", "--concurrency", "0")
	if got := s.cli("queues", "get", "narrow"); !strings.Contains(got, "any") {
		t.Error(got)
	}
}

func TestExactKeyLimitsHoldAcrossNodesAndSplits(t *testing.T) {
	parallel(t)
	f := startDefaultFleet(t, 3, "--shards", "2")
	s := f.nodes[0]
	s.cli("queues", "create", "exact", "--key-concurrency", "2", "--exact-key-limits")
	for i, node := range f.nodes {
		if i > 0 {
			f.splitWhenHealthy(uint32(i))
		}
		node.createMany(12, func(i int) *carillonv1.JobSpec {
			return &carillonv1.JobSpec{Queue: "exact", FairnessKey: fmt.Sprint("customer ", i%3)}
		})
	}
	runLimited(t, "exact", 36, 6, s.addr)
	if most, _ := s.leased("exact"); most != 6 {
		t.Errorf("at most %d leased at once; three keys have a limit of 2 each", most)
	}
}

// By the server's own records, no second has more starts than 1.1 times the rate limit. That the rate is also used is checked
// on a virtual clock, by TestSharesHoldUnderLimits in node/dispatch and TestCaseRateIsKeptAndUsed in the simulation.
func TestQueueStartRate(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	s.cli("queues", "create", "slow", "--rate", "100/s")
	s.load("slow", 400)
	runLimited(t, "slow", 400, 1, s.addr)
	var starts []time.Time
	req := &carillonv1.ListExecutionsRequest{PageSize: 1000}
	for _, e := range call(t, s.executions().ListExecutions, req).GetExecutions() {
		starts = append(starts, e.GetStartTime().AsTime())
	}
	slices.SortFunc(starts, func(x, y time.Time) int { return cmp.Compare(x.UnixNano(), y.UnixNano()) })
	if len(starts) != 400 {
		t.Fatalf("%d started", len(starts))
	}
	most := mostInASecond(starts)
	took := starts[len(starts)-1].Sub(starts[0])
	t.Logf("at most %d in a second, all in %v", most, took)
	if most > 110 {
		t.Errorf("at most %d started in a second, all within %v; the rate is 100 a second", most, took)
	}
}

// mostInASecond is how many of the starts, which are in order, lie within one second.
func mostInASecond(starts []time.Time) (most int) {
	for i := range starts {
		n := 0
		for _, at := range starts[i:] {
			if at.Sub(starts[i]) < time.Second {
				n++
			}
		}
		most = max(most, n)
	}
	return most
}

// TestStartRatesOfTenantsAndKeys: they hold as a queue's does, set with the settings or later, and all that they held back is done.
func TestStartRatesOfTenantsAndKeys(t *testing.T) {
	parallel(t)
	for name, c := range map[string]struct {
		commands []string
		// Of the jobs whose ids begin with prefix, which are n, most may start in a second.
		prefix  string
		n, most int
	}{
		"tenant":       {[]string{"tenants create default --rate 40/s"}, "", 80, 44},
		"tenant later": {[]string{"tenants create default", "tenants update default --rate 40/s"}, "", 80, 44},
		"key":          {[]string{"queues create slow --key-rate 10/s"}, "{slow-0}", 20, 11},
		"key later":    {[]string{"queues create slow", "queues update slow --key-rate 10/s"}, "{slow-0}", 20, 11},
	} {
		t.Run(name, func(t *testing.T) {
			s := startServer(t, "", "--shards", "4")
			for _, command := range c.commands {
				s.cli(strings.Fields(command)...)
			}
			s.load("slow", 80)
			runLimited(t, "slow", 80, 1, s.addr)
			var starts []time.Time
			for _, e := range s.list(&carillonv1.ListExecutionsRequest{}) {
				if strings.HasPrefix(e.GetJobId(), c.prefix) {
					starts = append(starts, e.GetStartTime().AsTime())
				}
			}
			slices.SortFunc(starts, time.Time.Compare)
			if most := mostInASecond(starts); len(starts) != c.n || most > c.most {
				t.Errorf("%d started, %d of them in one second; want %d and at most %d", len(starts), most, c.n, c.most)
			}
		})
	}
}

// TestATenantsRateReachesABusyQueue: the only worker of one queue is never idle, those of another always are, and the tenant has a backlog in both.
func TestATenantsRateReachesABusyQueue(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	s.cli("tenants", "create", "default", "--rate", "25/s")
	s.load("idle", 2000)
	s.fill("own", party{}, 20)
	s.fill("other", party{tenant: "other"}, 2000)
	c := goClient(t, s.addr)
	ctx, stop := context.WithTimeout(t.Context(), hangTimeout)
	defer stop()
	var own, others atomic.Int64
	var workers errgroup.Group
	for queue, concurrency := range map[string]int{"idle": 10, contestQueue: 1} {
		config := client.WorkerConfig{Queues: []string{queue}, Concurrency: concurrency, Logger: slog.New(slog.DiscardHandler)}
		worker := client.NewWorker(c, config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			if e.Tenant == "other" {
				others.Add(1)
				select {
				case <-ctx.Done():
				case <-time.After(10 * time.Millisecond):
				}
			} else if e.Queue == contestQueue && own.Add(1) == 20 {
				stop()
			}
			return nil, nil
		})
		workers.Go(func() error { return worker.Run(ctx) })
	}
	if err := workers.Wait(); err != nil {
		t.Fatal(err)
	}
	if own.Load() != 20 || others.Load() > 1500 {
		t.Errorf("%d of the tenant's 20 ran in the busy queue, beside %d of another's 2,000", own.Load(), others.Load())
	}
}

// TestKeyConcurrency: of a fairness key whose jobs share a tag no more run at once than the queue says, and that many do.
func TestKeyConcurrency(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	s.cli("queues", "create", "keyed", "--key-concurrency", "2")
	s.load("keyed", 80)
	runLimited(t, "keyed", 80, 4*2, s.addr)
	byKey := map[string][]*carillonv1.Execution{}
	for _, e := range s.list(&carillonv1.ListExecutionsRequest{Queue: "keyed"}) {
		tag, _, _ := strings.Cut(e.GetJobId(), "}")
		byKey[tag] = append(byKey[tag], e)
	}
	for key := range 4 {
		if most, _ := leasedOf(byKey[fmt.Sprint("{keyed-", key)]); most != 2 {
			t.Errorf("%d of key %d were leased at once; the limit is 2", most, key)
		}
	}
}

// TestConcurrencyOfThreeNodes: a limit smaller than the number of shards is reached and never exceeded, by the servers' own record.
func TestConcurrencyOfThreeNodes(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3)
	f.nodes[0].cli("queues", "create", "narrow", "--concurrency", "10")
	f.nodes[0].load("narrow", 80)
	runLimited(t, "narrow", 80, 10, f.nodes[0].addr, f.nodes[1].addr, f.nodes[2].addr)
	most, used := f.nodes[0].leased("narrow")
	t.Logf("at most %d leased at once, %.2f on average", most, used)
	if most != 10 {
		t.Errorf("at most %d leased at once, %.2f on average; the limit is 10", most, used)
	}
}

// leased is leasedOf the default tenant's executions in a queue.
func (s *server) leased(queue string) (most int, average float64) {
	s.t.Helper()
	return leasedOf(s.list(&carillonv1.ListExecutionsRequest{Queue: queue}))
}

// leasedOf is how many of the executions were leased at once, at most, and on average until the last one began.
func leasedOf(executions []*carillonv1.Execution) (most int, average float64) {
	type change struct {
		at time.Time
		by int
	}
	var changes []change
	var last time.Time
	for _, e := range executions {
		for _, a := range e.GetAttempts() {
			began := a.GetStartTime().AsTime()
			changes = append(changes, change{began, 1}, change{a.GetEndTime().AsTime(), -1})
			if began.After(last) {
				last = began
			}
		}
	}
	slices.SortFunc(changes, func(x, y change) int { return cmp.Or(x.at.Compare(y.at), cmp.Compare(x.by, y.by)) })
	running, busy := 0, time.Duration(0)
	for i, c := range changes {
		if i > 0 && !c.at.After(last) {
			busy += time.Duration(running) * c.at.Sub(changes[i-1].at)
		}
		running += c.by
		most = max(most, running)
	}
	return most, float64(busy) / float64(last.Sub(changes[0].at))
}

// TestTheUrgentPassesALimitedBacklog: where a queue runs two at once and has 16 shards, what is urgent does not wait until the backlog of other
// shards is done.
func TestTheUrgentPassesALimitedBacklog(t *testing.T) {
	parallel(t)
	const backlog, urgent = 400, 10
	s := startServer(t, "")
	s.cli("queues", "create", "narrow", "--concurrency", "2")
	s.pile("narrow", 0, backlog)
	c := goClient(t, s.addr)
	ctx, stop := context.WithTimeout(t.Context(), hangTimeout)
	defer stop()
	var mu sync.Mutex
	began, between, done := 0, 0, 0
	err := client.NewWorker(c, client.WorkerConfig{
		Queues: []string{"narrow"}, Concurrency: 4, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler),
	}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		mu.Lock()
		defer mu.Unlock()
		switch began++; {
		case e.Priority == 9:
			if done++; done == urgent {
				stop()
			}
		case began == 50:
			s.pile("narrow", 9, urgent)
		case began > 50:
			between++
		}
		return nil, nil
	}).Run(ctx)
	t.Logf("%d of the backlog began before the last urgent one", between)
	if err != nil || done != urgent || between > backlog/4 {
		t.Errorf("%d of %d urgent ones began, and %d of the backlog before the last of them: %v", done, urgent, between, err)
	}
}

// TestLimitsOutliveALeader: leases keep their permits while each node of three in turn is killed and comes back, and so the keeper's leader
// and their own. When they end the rest runs, within the limit, though a node is killed just then.
func TestLimitsOutliveALeader(t *testing.T) {
	parallel(t)
	const limit, jobs = 10, 50
	f := startFleet(t, 3, "--shards", "6")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	f.nodes[0].cli("queues", "create", "narrow", "--concurrency", fmt.Sprint(limit))
	f.nodes[0].createMany(jobs, func(int) *carillonv1.JobSpec { return &carillonv1.JobSpec{Queue: "narrow", Schedule: in(0)} })
	var started atomic.Int64
	held, release := context.WithCancel(t.Context())
	config := client.WorkerConfig{Queues: []string{"narrow"}, Concurrency: jobs, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	worker := client.NewWorker(goClient(t, f.nodes[0].addr, f.nodes[1].addr, f.nodes[2].addr), config,
		func(context.Context, *client.Execution) ([]byte, error) {
			started.Add(1)
			<-held.Done()
			return nil, nil
		})
	var workers errgroup.Group
	workers.Go(func() error { return worker.Run(t.Context()) })
	t.Cleanup(func() {
		if err := workers.Wait(); err != nil {
			t.Error(err)
		}
	})
	await(t, "the limit is used", func() bool { return started.Load() >= limit })

	for i, node := range f.nodes {
		other := f.nodes[(i+1)%3]
		node.kill()
		other.awaitStatus("the others lead every shard", func(c *carillonv1.GetClusterResponse) bool {
			return !slices.ContainsFunc(c.GetShards(), func(s *carillonv1.Shard) bool {
				return !s.GetEstablished() || s.GetLeader() == fmt.Sprint("n", i+1)
			})
		})
		more := other.claim("another", "narrow", 1, time.Second)
		node.start()
		other.awaitStatus("three voters everywhere", whole)
		if n := int(started.Load()) + len(more); n != limit {
			t.Fatalf("%d were leased when n%d was back, and none has ended; the limit is %d", n, i+1, limit)
		}
	}

	release()
	f.nodes[2].kill()
	await(t, "all is done", func() bool {
		done, err := try(f.nodes[0].executions().ListExecutions, &carillonv1.ListExecutionsRequest{PageSize: jobs})
		return err == nil && len(done.GetExecutions()) == jobs &&
			!slices.ContainsFunc(done.GetExecutions(), func(e *carillonv1.Execution) bool { return e.GetState() != succeededState })
	})
	if most, _ := f.nodes[0].leased("narrow"); most != limit {
		t.Errorf("%d were leased at once; the limit is %d", most, limit)
	}
}

// TestLimitsOfAQueueAndItsTenantTogether: each of the two is so small that only one shard can have it, and they come to the same one.
func TestLimitsOfAQueueAndItsTenantTogether(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	s.cli("queues", "create", "narrow", "--concurrency", "1")
	s.cli("tenants", "create", "default", "--rate", "30/s")
	s.load("narrow", 120)
	runLimited(t, "narrow", 120, 1, s.addr)
}
