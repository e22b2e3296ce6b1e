package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// warmUpTime precedes every workload.
	warmUpTime = 5 * time.Second
	// settleTime precedes a fleet's measurement, so that leaders are balanced and due jobs are ready in every system.
	settleTime = 35 * time.Second
	// coolDownTime lets completions be stored and late duplicates arrive.
	coolDownTime = 3 * time.Second

	singleProducers  = 64
	fleetProducers   = 10
	fleetHandlerTime = 10 * time.Millisecond
)

// workload has a row in the table for each of its metrics.
type workload struct {
	name    string
	run     func(context.Context, *trial) (result, error)
	metrics []metric
}

var workloads = []workload{
	{"batch", createInBatches, []metric{throughput}},
	{"single", createSingly, []metric{throughput}},
	{"burst", scheduled{jobs: 200_000}.run, []metric{throughput}},
	{"steady", scheduled{jobs: 50_000, window: 30 * time.Second}.run, []metric{p99Lateness, totalCPU}},
	{"light", scheduled{jobs: 2000, window: 20 * time.Second}.run, []metric{totalCPU}},
	{"fleet-300", arrivals{perSecond: 300, seconds: 20}.run, []metric{p99Lateness}},
	{"fleet-2000", arrivals{perSecond: 2000, seconds: 20}.run, []metric{p99Lateness}},
	{"fleet-drain", drainBacklog, []metric{throughput, serverCPU, busiestCPU}},
}

func workloadNames() string {
	var names []string
	for _, w := range workloads {
		names = append(names, w.name)
	}
	return strings.Join(names, ",")
}

func findWorkload(name string) (workload, error) {
	for _, w := range workloads {
		if w.name == name {
			return w, nil
		}
	}
	return workload{}, fmt.Errorf("unknown workload %q: choose from %s", name, workloadNames())
}

// evenlyDue returns n jobs that come due over a window, which may be zero.
func evenlyDue(n int, first time.Time, window time.Duration) []job {
	jobs := make([]job, n)
	for id := range jobs {
		jobs[id] = job{id, first.Add(window * time.Duration(id) / time.Duration(n))}
	}
	return jobs
}

// futureJob returns a job that is due in one of 600 seconds, an hour from now.
func futureJob(id int, now time.Time) job {
	return job{id, now.Truncate(time.Second).Add(time.Hour + time.Duration(id%600)*time.Second)}
}

func createInBatches(ctx context.Context, t *trial) (result, error) {
	c, err := t.connect(ctx, largeProcess)
	if err != nil {
		return result{}, err
	}
	jobs, now := make([]job, t.count(200_000)), time.Now()
	for id := range jobs {
		jobs[id] = futureJob(id, now)
	}
	began := time.Now()
	err = t.fill(ctx, c, jobs)
	return result{rate: float64(len(jobs)) / time.Since(began).Seconds()}, err
}

// createSingly has producers that share a client. Carillon's client merges their concurrent calls.
func createSingly(ctx context.Context, t *trial) (result, error) {
	c, err := t.connect(ctx, largeProcess)
	if err != nil {
		return result{}, err
	}
	var created atomic.Int64
	producers, ctx := errgroup.WithContext(ctx)
	began, duration := time.Now(), t.duration(10*time.Second)
	for range singleProducers {
		producers.Go(func() (err error) {
			for err == nil && time.Since(began) < duration {
				err = c.create(ctx, futureJob(int(created.Add(1)), began))
			}
			return err
		})
	}
	err = producers.Wait()
	return result{rate: float64(created.Load()) / time.Since(began).Seconds()}, err
}

// scheduled creates jobs in advance, in random order, and runs them on one large worker with an empty handler. Its CPU time
// includes the wait for the first job, during which a system may prepare them.
type scheduled struct {
	jobs   int
	window time.Duration
}

func (s scheduled) run(ctx context.Context, t *trial) (result, error) {
	c, err := t.connect(ctx, largeProcess)
	if err != nil {
		return result{}, err
	}
	n := t.count(s.jobs)
	first := time.Now().Add(t.lead * time.Duration(max(1, n/50_000))).Truncate(time.Second)
	jobs := evenlyDue(n, first, t.duration(s.window))
	shuffled := slices.Clone(jobs)
	rand.New(rand.NewPCG(3, 4)).Shuffle(n, func(i, k int) { shuffled[i], shuffled[k] = shuffled[k], shuffled[i] })
	if err := t.fill(ctx, c, shuffled); err != nil {
		return result{}, err
	}
	if time.Now().After(first) {
		return result{}, errors.New("the first job was due before the last was created: raise -lead")
	}
	l, before := newLedger(n), t.cpu()
	stop := t.startWorkers(ctx, l, 0, c)
	defer stop()
	sleep(ctx, time.Until(first))
	l.wait(ctx)
	sleep(ctx, t.duration(coolDownTime))
	return finish(l, jobs, t.cpu().costSince(before, n))
}

// arrivals creates jobs to run now at random moments, whether or not earlier calls have returned. Lateness counts from the planned
// moment, so a system that delays the producers gains nothing.
type arrivals struct{ perSecond, seconds int }

func (a arrivals) run(ctx context.Context, t *trial) (result, error) {
	fleet, err := t.connectFleet(ctx, fleetProducers+t.workers)
	if err != nil {
		return result{}, err
	}
	jobs := make([]job, t.count(a.perSecond*a.seconds))
	l := newLedger(len(jobs))
	stop := t.startWorkers(ctx, l, fleetHandlerTime, fleet[fleetProducers:]...)
	defer stop()
	sleep(ctx, t.duration(settleTime))

	calls, callCtx := errgroup.WithContext(ctx)
	random, next := rand.New(rand.NewPCG(5, 6)), time.Now()
	for id := range jobs {
		next = next.Add(time.Duration(random.ExpFloat64() * float64(time.Second) / float64(a.perSecond)))
		jobs[id] = job{id, next}
		sleep(callCtx, time.Until(next))
		calls.Go(func() error { return fleet[id%fleetProducers].create(callCtx, job{id: id}) })
	}
	if err := calls.Wait(); err != nil {
		return result{}, fmt.Errorf("create a job: %w", err)
	}
	l.wait(ctx)
	sleep(ctx, t.duration(coolDownTime))
	return l.audit(jobs)
}

// drainBacklog starts the fleet's workers when all jobs are already due.
func drainBacklog(ctx context.Context, t *trial) (result, error) {
	c, err := t.connect(ctx, largeProcess)
	if err != nil {
		return result{}, err
	}
	n := t.count(50_000)
	if err := t.fill(ctx, c, evenlyDue(n, time.Now().Add(time.Second), 0)); err != nil {
		return result{}, err
	}
	sleep(ctx, t.duration(settleTime))
	fleet, err := t.connectFleet(ctx, t.workers)
	if err != nil {
		return result{}, err
	}
	l, before, began := newLedger(n), t.cpu(), time.Now()
	stop := t.startWorkers(ctx, l, fleetHandlerTime, fleet...)
	defer stop()
	l.wait(ctx)
	cost := t.cpu().costSince(before, n)
	sleep(ctx, t.duration(coolDownTime))
	return finish(l, evenlyDue(n, began, 0), cost) // the rate counts from the workers' start
}
