package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	producerCount = 10
	slots         = 10
	handlerTime   = 10 * time.Millisecond
	retryDelay    = 50 * time.Millisecond // the default of a second would dominate a short drain
	warmUp        = time.Second
	slack         = 5 * time.Second
	fillBatch     = 500
)

// A fleet is an application's producers and workers, and a record of what happened to each job.
type fleet struct {
	*cluster
	producers, workers []*client.Client
	jobs               []record
	created            int
	succeeded, extra   atomic.Int64
}

type record struct {
	sent    time.Time
	started atomic.Pointer[time.Time]
	starts  atomic.Int32
}

// measure runs both phases on a new cluster.
func measure(ctx context.Context, m mix) (r result, err error) {
	r.Mix = m.name
	f := &fleet{cluster: &cluster{mix: m}, jobs: make([]record, jobsIn(warmUp)+jobsIn(*liveFor)+*backlog)}
	defer func() { f.stop(err != nil) }()
	if err := f.start(ctx); err != nil {
		return r, err
	}
	if f.producers, err = f.connectAll(ctx, producerCount, carillonv1.Role_ROLE_PRODUCER); err != nil {
		return r, err
	}
	if f.workers, err = f.connectAll(ctx, *workerCount, carillonv1.Role_ROLE_WORKER); err != nil {
		return r, err
	}
	first, err := f.usage(ctx)
	if err != nil {
		return r, err
	}
	if err := f.live(ctx, &r); err != nil {
		return r, fmt.Errorf("phase A: %w", err)
	}
	if err := f.drain(ctx, &r); err != nil {
		return r, fmt.Errorf("phase B: %w", err)
	}
	last, err := f.usage(ctx)
	r.LeaderMoved = last.epochs != first.epochs
	return r, cmp.Or(err, f.account(ctx, &r))
}

func jobsIn(d time.Duration) int { return int(*rate * d.Seconds()) }

func (f *fleet) unfinished() int { return f.created - int(f.succeeded.Load()) }

func (f *fleet) awaitJobs(ctx context.Context, limit time.Duration) {
	until(ctx, limit, 5*time.Millisecond, func() bool { return f.unfinished() == 0 })
}

func (f *fleet) handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	n, now := numberOf(e), time.Now()
	f.jobs[n].started.CompareAndSwap(nil, &now)
	start, needed := f.jobs[n].starts.Add(1), int32(1)
	if f.mix.failsOnce(n) {
		needed++
	}
	if f.mix.logs {
		client.Logger(ctx).Info("sent the confirmation", "order", n)
	}
	time.Sleep(handlerTime)
	switch {
	case start < needed:
		return nil, client.RetryAfter(errors.New("planned failure"), retryDelay)
	case start == needed:
		f.succeeded.Add(1)
	default:
		f.extra.Add(1)
	}
	return nil, nil
}

// serve starts the workers. stop returns when they have reported all outcomes.
func (f *fleet) serve(ctx context.Context) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	errs := make([]error, len(f.workers))
	var wg sync.WaitGroup
	for i, c := range f.workers {
		config := client.WorkerConfig{Name: fmt.Sprint("worker-", i), Queues: f.mix.queuesOf(i), Concurrency: slots, CaptureLogs: f.mix.logs}
		wg.Go(func() { errs[i] = client.NewWorker(c, config, f.handle).Run(ctx) })
	}
	return func() error {
		cancel()
		wg.Wait()
		return cmp.Or(errs...)
	}
}

// live is phase A.
func (f *fleet) live(ctx context.Context, r *result) (err error) {
	stop := f.serve(ctx)
	defer func() { err = cmp.Or(err, stop()) }()
	if _, err := f.produce(ctx, jobsIn(warmUp)); err != nil {
		return err
	}
	first := f.created
	before, err := f.usage(ctx)
	if err != nil {
		return err
	}
	profiled := f.profile(ctx, "a", *liveFor)
	calls, err := f.produce(ctx, jobsIn(*liveFor))
	if err := errors.Join(err, profiled()); err != nil {
		return err
	}
	end := time.Now()
	after, err := f.usage(ctx)
	var delays []float64
	for n := first; n < f.created; n++ {
		delays = append(delays, milliseconds(cmp.Or(f.jobs[n].started.Load(), &end).Sub(f.jobs[n].sent)))
	}
	r.P50, r.P99, r.CallP99, r.Behind = quantile(delays, .5), quantile(delays, .99), quantile(calls, .99), f.unfinished()
	r.LiveCPU, r.LiveBusiest, r.LiveEntries = perJob(before, after, len(delays))
	return err
}

// produce creates jobs at random moments, whether or not earlier calls have returned, and lets them finish.
// It returns how long each producer was kept waiting.
func (f *fleet) produce(ctx context.Context, count int) ([]float64, error) {
	calls, errs := make([]float64, count), make([]error, count)
	random, next := rand.New(rand.NewPCG(1, 2)), time.Now()
	var wg sync.WaitGroup
	for i := 0; i < count && ctx.Err() == nil; i++ {
		n := f.created
		f.created++
		next = next.Add(time.Duration(random.ExpFloat64() / *rate * float64(time.Second)))
		time.Sleep(time.Until(next))
		f.jobs[n].sent = next
		wg.Go(func() {
			errs[i] = f.enqueue(ctx, n)
			calls[i] = milliseconds(time.Since(f.jobs[n].sent))
		})
	}
	wg.Wait()
	f.awaitJobs(ctx, slack)
	return calls, cmp.Or(ctx.Err(), cmp.Or(errs...))
}

func (f *fleet) enqueue(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, 3*slack)
	defer cancel()
	producer := f.producers[n%producerCount]
	receipt, err := producer.Create(ctx, f.mix.job(n))
	for isShed(err) && ctx.Err() == nil { // overload counts as delay
		time.Sleep(100 * time.Millisecond)
		receipt, err = producer.Create(ctx, f.mix.job(n))
	}
	if err != nil || !f.mix.wait {
		return err
	}
	e, err := producer.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: receipt.ID})
	if err == nil && e.State != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		return fmt.Errorf("job %s ended as %s", receipt.ID, e.State)
	}
	return err
}

func isShed(err error) bool {
	failed, ok := errors.AsType[*client.Error](err)
	return ok && errors.Is(err, client.ErrOverloaded) && failed.CreatedNothing()
}

// drain is phase B.
func (f *fleet) drain(ctx context.Context, r *result) error {
	for f.created < len(f.jobs) {
		if err := f.fill(ctx, min(fillBatch, len(f.jobs)-f.created)); err != nil {
			return err
		}
	}
	if _, err := f.await(ctx, 3*slack, func(s *carillonv1.GetClusterResponse) bool {
		return s.Backlog.GetWaiting() == 0
	}); err != nil {
		return fmt.Errorf("the backlog did not become ready: %w", err)
	}
	before, err := f.usage(ctx)
	if err != nil {
		return err
	}
	todo, began := f.unfinished(), time.Now()
	stop, profiled := f.serve(ctx), f.profile(ctx, "b", *drainFor)
	f.awaitJobs(ctx, *drainFor)
	r.Drain = float64(todo-f.unfinished()) / time.Since(began).Seconds()
	if err := errors.Join(stop(), profiled()); err != nil {
		return err
	}
	after, err := f.usage(ctx)
	r.DrainCPU, r.DrainBusiest, r.DrainEntries = perJob(before, after, todo-f.unfinished())
	return err
}

// fill creates a batch of jobs. It sends shed items again, as the client's documentation asks.
func (f *fleet) fill(ctx context.Context, count int) error {
	var items []*carillonv1.CreateJobRequest
	for range count {
		items = append(items, f.mix.job(f.created).Request())
		f.created++
	}
	ctx, cancel := context.WithTimeout(ctx, 3*slack)
	defer cancel()
	for ; ; time.Sleep(20 * time.Millisecond) {
		results, err := f.producers[0].BatchCreateJobs(ctx, &carillonv1.BatchCreateJobsRequest{Items: items})
		if err != nil {
			return err
		}
		var again []*carillonv1.CreateJobRequest
		for i, r := range results {
			switch {
			case errors.Is(r.Err, client.ErrOverloaded), errors.Is(r.Err, client.ErrUnavailable):
				again = append(again, items[i])
			case r.Err != nil:
				return r.Err
			}
		}
		if items = again; len(items) == 0 {
			return nil
		}
	}
}

// account checks that the cluster still holds as many jobs as have not succeeded.
func (f *fleet) account(ctx context.Context, r *result) error {
	held := func(s *carillonv1.GetClusterResponse) int {
		b := s.GetBacklog()
		return int(b.GetWaiting() + b.GetReady() + b.GetLeased() + b.GetRetrying() + b.GetHeld() + b.GetBlocked())
	}
	r.Left = f.unfinished()
	status, err := f.await(ctx, slack, func(s *carillonv1.GetClusterResponse) bool { return held(s) == r.Left })
	if status == nil || status.UncountedShards > 0 {
		return err
	}
	r.Lost = max(0, r.Left-held(status))
	r.Duplicates = int(f.extra.Load()) + max(0, held(status)-r.Left) // those would run again
	return nil
}

// perJob returns the microseconds of CPU of all nodes and of the busiest one, and the log entries.
func perJob(before, after usage, jobs int) (all, busiest, entries float64) {
	n := float64(max(jobs, 1))
	for i := range after.cpu {
		used := float64((after.cpu[i] - before.cpu[i]).Microseconds()) / n
		all, busiest = all+used, max(busiest, used)
	}
	return all, busiest, float64(after.entries-before.entries) / n
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }

func quantile(values []float64, q float64) float64 {
	return slices.Sorted(slices.Values(values))[int(q*float64(len(values)))]
}
