package integration

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A ticker is a light, steady load on a cluster: jobs that recur every second, and a worker at each node.
type ticker struct {
	f    *fleet
	jobs int
	// first has the first occurrence of each job.
	first []time.Time
	stop  context.CancelFunc
	group errgroup.Group

	mu sync.Mutex
	// newest has the latest occurrence that was delivered, by job id.
	newest map[string]time.Time
	// worst is the highest lateness of a first attempt since the last call of lateness.
	worst time.Duration
}

const tickEvery = time.Second

func tickID(i int) string { return fmt.Sprint("tick-", i) }

// tick creates the jobs, with their occurrences spread evenly over the second, and starts the workers.
func (f *fleet) tick(jobs int) *ticker {
	f.t.Helper()
	ctx, stop := context.WithCancel(f.t.Context())
	k := &ticker{f: f, jobs: jobs, stop: stop, newest: map[string]time.Time{}}
	for i := range jobs {
		anchor := time.Now().Truncate(tickEvery).Add(time.Duration(i) * tickEvery / time.Duration(jobs)).Truncate(time.Millisecond)
		created := f.nodes[0].create(&carillonv1.JobSpec{
			Id: tickID(i), Queue: "tick", Schedule: every(tickEvery, anchor),
			CatchUp: carillonv1.CatchUp_CATCH_UP_ALL, CatchUpWindow: durationpb.New(time.Hour), CatchUpPerMinute: 6000,
			Lease: durationpb.New(3 * time.Second), Retry: &carillonv1.RetryPolicy{MaxAttempts: 20, MaxLost: 20},
		})
		k.first = append(k.first, created.GetNextTime().AsTime())
	}
	var addrs []string
	for _, s := range f.nodes {
		addrs = append(addrs, s.addr)
	}
	config := client.WorkerConfig{Queues: []string{"tick"}, Concurrency: 100, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	for i := range addrs {
		worker := client.NewWorker(f.clientOf(slices.Concat(addrs[i:], addrs[:i])), config, k.handle)
		k.group.Go(func() error { return worker.Run(ctx) })
	}
	f.t.Cleanup(func() { _ = k.group.Wait() }) // finish reports the error.
	return k
}

func (k *ticker) handle(_ context.Context, e *client.Execution) ([]byte, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	late := e.ReceivedTime.Sub(e.NominalTime)
	if late < 0 {
		k.f.t.Errorf("%s was delivered %v early", e.ID, -late)
	}
	if e.Attempt == 1 {
		k.worst = max(k.worst, late)
	}
	if e.NominalTime.After(k.newest[e.JobID]) {
		k.newest[e.JobID] = e.NominalTime
	}
	return nil, nil
}

// awaitJobs waits until at least n of the jobs have delivered an occurrence that fell due after the call began.
func (k *ticker) awaitJobs(n int, what string) {
	k.f.t.Helper()
	began := time.Now()
	await(k.f.t, fmt.Sprintf("%d jobs fire (%s)", n, what), func() bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		fired := 0
		for i := range k.jobs {
			if k.newest[tickID(i)].After(began) {
				fired++
			}
		}
		return fired >= n
	})
	k.f.t.Logf("gap in firing, %s: %v", what, k.lateness().Round(time.Millisecond))
}

// lateness returns the highest lateness since its last call.
func (k *ticker) lateness() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	worst := k.worst
	k.worst = 0
	return worst
}

// finish ends the jobs and the workers, and checks that every occurrence has run once.
func (k *ticker) finish() {
	k.f.t.Helper()
	s := k.f.nodes[0]
	for i, first := range k.first {
		// The update is rejected if it arrives after the last occurrence that it allows.
		await(k.f.t, tickID(i)+" is given an end", func() bool {
			ending := every(tickEvery, first)
			ending.GetEvery().End = timestamppb.New(soon(2 * tickEvery))
			_, err := try(s.jobs().UpdateJob, &carillonv1.UpdateJobRequest{Id: tickID(i), Job: &carillonv1.JobPatch{Schedule: ending}})
			return err == nil || k.isExhausted(i)
		})
	}
	time.Sleep(2 * tickEvery)
	for i := range k.jobs {
		await(k.f.t, tickID(i)+" has ended", func() bool { return k.isExhausted(i) })
	}
	s.awaitStatus("everything has run", func(c *carillonv1.GetClusterResponse) bool {
		b := c.GetBacklog()
		return whole(c) && b.GetReady()+b.GetLeased()+b.GetRetrying() == 0
	})
	k.stop()
	if err := k.group.Wait(); err != nil {
		k.f.t.Error(err)
	}
	for i, first := range k.first {
		k.check(tickID(i), first)
	}
}

func (k *ticker) isExhausted(i int) bool {
	return k.f.nodes[0].job(tickID(i)).GetState() == carillonv1.JobState_JOB_STATE_EXHAUSTED
}

// check says that a job's occurrences have one execution each, without a gap, and that each has succeeded.
func (k *ticker) check(id string, first time.Time) {
	k.f.t.Helper()
	seen := map[time.Time]bool{}
	newest := time.Time{}
	for _, e := range k.f.nodes[0].list(&carillonv1.ListExecutionsRequest{JobId: id}) {
		nominal := e.GetNominalTime().AsTime()
		if seen[nominal] || e.GetState() != succeededState {
			k.f.t.Errorf("%s: execution for %v is %v", id, nominal, e.GetState())
		}
		seen[nominal] = true
		if nominal.After(newest) {
			newest = nominal
		}
	}
	for at := first; !at.After(newest); at = at.Add(tickEvery) {
		if !seen[at] {
			k.f.t.Errorf("%s: none for %v", id, at)
		}
	}
	if len(seen) == 0 {
		k.f.t.Errorf("%s has never run", id)
	}
}
