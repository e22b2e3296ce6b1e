package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// handlerCalls is the workers' own count of their runs, by "task outcome".
type handlerCalls struct {
	mu     sync.Mutex
	counts map[string]uint64
}

// handle fails the first attempt of the task "flaky".
func (h *handlerCalls) handle(_ context.Context, e *client.Execution) ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	task := e.Headers[client.HandlerHeader]
	if task == "flaky" && e.Attempt == 1 {
		h.counts[task+" failed"]++
		return nil, errors.New("no luck")
	}
	h.counts[task+" succeeded"]++
	return nil, nil
}

func (h *handlerCalls) snapshot() map[string]uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.counts)
}

func reportedRuns(ctx context.Context, c *client.Client) map[string]uint64 {
	res, err := c.ListTaskFigures(ctx, &carillonv1.ListTaskFiguresRequest{})
	if err != nil || len(res.Period.Gaps) > 0 {
		return nil
	}
	counts := map[string]uint64{}
	for _, task := range res.Tasks {
		counts[task.Name+" succeeded"], counts[task.Name+" failed"] = task.Figures.Succeeded, task.Figures.Failed
	}
	maps.DeleteFunc(counts, func(_ string, n uint64) bool { return n == 0 })
	return counts
}

func TestTaskFiguresMatchTheWorkersAfterASplitAndTheLossOfALeader(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "2")
	c, calls := f.failoverClient(), &handlerCalls{counts: map[string]uint64{}}
	ctx, stop := context.WithCancel(t.Context())
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()
	worker.Go(func() {
		if err := client.NewWorker(c, client.WorkerConfig{Queues: []string{"default"}, Concurrency: 8}, calls.handle).Run(ctx); err != nil {
			t.Error(err)
		}
	})

	created := uint64(0)
	create := func() {
		for range 50 {
			created++
			for _, task := range []string{"steady", "flaky"} {
				spec := &carillonv1.JobSpec{Id: fmt.Sprint(task, created), Headers: map[string]string{client.HandlerHeader: task}}
				if _, err := c.CreateJob(ctx, spec); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	expectEqualCounts := func(when string) {
		want := map[string]uint64{"steady succeeded": created, "flaky failed": created, "flaky succeeded": created}
		if !poll(func() bool { return maps.Equal(calls.snapshot(), want) && maps.Equal(reportedRuns(ctx, c), want) }) {
			t.Fatalf("%s, the workers count %v and the server %v, want %v", when, calls.snapshot(), reportedRuns(ctx, c), want)
		}
	}
	awaitStored := func(s *server) {
		const series = `carillon_task_runs_total{outcome="failed",queue="default",task="flaky"`
		await(t, "the node has stored figures", func() bool {
			_, page := s.get("/metrics")
			return strings.Contains(page, series)
		})
	}

	create()
	awaitStored(f.leaderOf(f.nodes[0], 1))
	create()
	f.splitWhenHealthy(1)
	create()
	expectEqualCounts("after a split")

	leader := f.leaderOf(f.nodes[0], 2)
	awaitStored(leader)
	create()
	leader.kill()
	create()
	expectEqualCounts("after a leader was killed")
}

func TestTaskFiguresFollowTheCallersGrants(t *testing.T) {
	parallel(t)
	f := startSecuredFleet(t, "--shards", "2")
	f.addCaller("mailer", `{"role":"ROLE_VIEWER","tenants":["acme"],"queues":["mail"]}`)
	f.addCaller("reader", `{"role":"ROLE_VIEWER","tenants":["acme"],"queues":["mail"],"readPayloads":true}`)
	for _, source := range [][2]string{{"acme", "mail"}, {"acme", "billing"}, {"beta", "mail"}} {
		job := fmt.Sprintf(`{"tenant":%q,"queue":%q,"headers":{"handler":"%[1]s-%[2]s"}}`, source[0], source[1])
		f.must("root", "POST /v1/jobs", job, nil)
		f.succeed(source[1], 1)
	}
	for caller, want := range map[string]string{"root": "acme-billing acme-mail beta-mail", "reader": "acme-mail", "mailer": "(hidden)"} {
		var res struct{ Tasks []struct{ Name string } }
		f.must(caller, "GET /v1/task-figures", "", &res)
		var names []string
		for _, task := range res.Tasks {
			names = append(names, task.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s sees %q, want %q", caller, got, want)
		}
	}
	status, body := f.send(f.nodes[0], "reader", "GET /v1/task-figures/detail?tenant=beta&task=beta-mail", "")
	if status != http.StatusForbidden {
		t.Errorf("another tenant's task: %d %s", status, body)
	}
}
