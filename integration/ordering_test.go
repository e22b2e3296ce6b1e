package integration

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// workUntilCleanup runs a Go worker for the rest of a test or benchmark.
func workUntilCleanup(tb testing.TB, c *client.Client, queue string, concurrency int, handler client.Handler) {
	var worker sync.WaitGroup
	worker.Go(func() {
		if err := client.NewWorker(c, client.WorkerConfig{Queues: []string{queue}, Concurrency: concurrency}, handler).Run(tb.Context()); err != nil {
			tb.Errorf("worker for %s: %v", queue, err)
		}
	})
	tb.Cleanup(worker.Wait)
}

// fanOutSteps is a workflow whose first step must return its payload, which is the number of items.
func fanOutSteps(parallelism uint32) []*carillonv1.Step {
	return []*carillonv1.Step{{Name: "list"}, {Name: "each", After: []string{"list"}, ForEach: "list", Parallelism: parallelism}}
}

// numberedWork records executions whose payloads are the numbers below total. The second and the last third each wait at a gate, so
// that a fault happens while they are leased.
type numberedWork struct {
	total    int
	gates    [2]chan struct{}
	arrivals [2]atomic.Bool

	mu                  sync.Mutex
	started             []int
	running, mostAtOnce int
}

func (w *numberedWork) handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	n, err := strconv.Atoi(string(e.Payload))
	if err != nil || n == w.total {
		return e.Payload, err
	}
	w.mu.Lock()
	w.running++
	w.started, w.mostAtOnce = append(w.started, n), max(w.mostAtOnce, w.running)
	w.mu.Unlock()
	if gate := 3*n/w.total - 1; gate >= 0 {
		w.arrivals[gate].Store(true)
		select {
		case <-w.gates[gate]:
		case <-ctx.Done():
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running--
	return nil, nil
}

func (w *numberedWork) requireEachOnce(t *testing.T, parallelism int) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.started) != w.total || w.mostAtOnce > parallelism {
		t.Fatalf("%d of %d ran, and %d instead of %d at once", len(w.started), w.total, w.mostAtOnce, parallelism)
	}
	if parallelism > 1 {
		slices.Sort(w.started)
	}
	for i, n := range w.started {
		if n != i {
			t.Fatalf("number %d ran in place of %d", n, i)
		}
	}
}

// Cases S1 and W2.
func TestASequenceAndAFanOutContinueAcrossAFailoverAndASplit(t *testing.T) {
	aloneAtFullSize(t)
	const parallelism = 200
	f := startFleet(t, 3, "--shards", "1")
	f.nodes[0].awaitStatus("the shard has three voters", whole)
	gates := [2]chan struct{}{make(chan struct{}), make(chan struct{})}
	sequence := &numberedWork{total: testtier.Size(150, 1000), gates: gates}
	items := &numberedWork{total: testtier.Size(3000, 100_000), gates: gates}
	f.nodes[0].createMany(sequence.total, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Queue: "ledger", SequenceKey: "account", Priority: new(uint32(i * 7 % 10)), Payload: fmt.Append(nil, i)}
	})
	f.nodes[0].create(&carillonv1.JobSpec{Id: "fan-out", Queue: "items", Payload: fmt.Append(nil, items.total), Steps: fanOutSteps(parallelism)})
	c := f.failoverClient()
	workUntilCleanup(t, c, "ledger", 10, sequence.handle)
	workUntilCleanup(t, c, "items", 2*parallelism, items.handle)

	for i, fault := range []func(){
		func() { _, restart := f.failover(); restart() },
		func() { f.splitWhenHealthy(1) },
	} {
		await(t, "both have reached the gate", func() bool { return sequence.arrivals[i].Load() && items.arrivals[i].Load() })
		fault()
		close(gates[i])
	}

	ctx, cancel := context.WithTimeout(t.Context(), 3*hangTimeout)
	defer cancel()
	run, err := c.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: "fan-out"})
	if err != nil || string(run.GetResult()) != fmt.Sprintf(`{"count":%d}`, items.total) {
		t.Fatalf("the run ended as %v: %v", run, err)
	}
	await(t, "the sequence has ended", func() bool {
		sequence.mu.Lock()
		defer sequence.mu.Unlock()
		return len(sequence.started) >= sequence.total
	})
	sequence.requireEachOnce(t, 1)
	items.requireEachOnce(t, parallelism)
	f.awaitVerifiable()
	f.verify()
}

func TestASequenceAndAWorkflowResumeFromABackup(t *testing.T) {
	parallel(t)
	old := recoveryCLI{server: startServer(t, "", "--shards", "1")}
	old.createMany(3, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Queue: "ledger", SequenceKey: "account", Payload: fmt.Append(nil, i)}
	})
	old.create(&carillonv1.JobSpec{Id: "fan-out", Queue: "items", Steps: fanOutSteps(1)})
	for _, queue := range []string{"ledger", "items", "items"} {
		old.complete(succeeded(old.claimOne("w", queue), "w", "3"), carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
	}
	from := old.backUp()
	old.kill()

	c := startRestored(t, from, "--shards", "3")
	c.quarantine("release", "--yes")
	c.must("dead-letters", "requeue", "--all")
	for _, queue := range []string{"ledger", "items"} {
		for _, want := range []string{"1", "2"} {
			leases := c.claim("w", queue, 10, 30*time.Second)
			if len(leases) != 1 || string(leases[0].GetPayload()) != want {
				t.Fatalf("%s delivered %v, want only %s", queue, leases, want)
			}
			c.complete(succeeded(leases[0], "w", ""), carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
		}
	}
	if run := c.onlyExecution("fan-out"); run.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		t.Errorf("the run is %v", run)
	}
	c.wantClean(3, 1)
}
