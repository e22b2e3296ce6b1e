package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// waits holds the delays and timeouts of a run. Tests use shorter ones.
type waits struct {
	// lead is the least time between the last create and the first job due.
	lead time.Duration
	// stall is how long the run may make no progress, once jobs are due, before it gives up. It is longer than a lease, so that
	// an execution with a lost lease can still be redelivered.
	stall time.Duration
	// settle is how long workers keep running after the last job, to detect duplicates.
	settle time.Duration
	// calm is the interval between samples while waiting for a server to become idle.
	calm time.Duration
	// firing is how long jobs fall due around a crash.
	firing time.Duration
	// idle is how long a server is left alone, after its start and the last create, before it counts as idle.
	idle time.Duration
	// peakUnit is the unit of peak's phases.
	peakUnit time.Duration
}

var defaultWaits = waits{
	lead:     3 * time.Second,
	stall:    40 * time.Second,
	settle:   time.Second,
	calm:     2 * time.Second,
	firing:   30 * time.Second,
	idle:     10 * time.Second,
	peakUnit: time.Second,
}

// session is one run of one workload. It holds the server under test, the connections to it and the sizes to use.
type session struct {
	log   *slog.Logger
	waits waits
	n     int
	keys  int
	rate  int
	span  time.Duration
	// interval and cron configure the recurring workload.
	interval time.Duration
	cron     bool
	goWorker bool
	// outage is how long after the first due time the workers start.
	outage time.Duration
	skew   bool
	// skipDisk ends the recurring workload without measuring disk use.
	skipDisk bool
	// queueConcurrency is 0 for no limit.
	queueConcurrency int
	// shards is 0 for the server's default.
	shards int
	// hashedIDs and progress belong to the scale workload.
	hashedIDs bool
	progress  *scaleProgress
	// claimMax is how many executions each claim asks for.
	claimMax  int
	fleet     *fleet // nil with a target
	endpoints endpoints
	// producers, consumers and observers each have a connection of their own.
	producers, consumers, observers *api
	// admin reads metrics and changes settings.
	admin *api
	// print is the fingerprint of all jobs acknowledged in this session.
	print       fingerprint
	queuePrefix string
	blank       Result
}

// runOnce starts a server unless there is a target, runs w, and cleans up.
func runOnce(ctx context.Context, c Config, w *workload) (results []Result, err error) {
	s := newSession(c, w)
	ctx, cancel := context.WithTimeout(ctx, s.limit())
	defer cancel()
	if c.Target == "" {
		if s.fleet, err = newFleet(c.Binary, c.Dir, max(1, c.Nodes), s.shards); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, s.fleet.close()) }()
		if w.name == scaleWorkload { // before a server touches the directory
			if s.progress, err = openProgress(s.fleet.dir, s); err != nil {
				return nil, err
			}
		}
		if w.serverArgs != nil {
			for _, node := range s.fleet.nodes {
				node.Args = append(node.Args, w.serverArgs(s)...)
			}
		}
		if err := s.startFleet(ctx, &c); err != nil {
			return nil, err
		}
	} else {
		target, err := targetEndpoint(&c)
		if err != nil {
			return nil, fmt.Errorf("target: %w", err)
		}
		s.endpoints = sameForAll(target)
		s.queuePrefix = newQueuePrefix()
	}
	s.connect()
	defer s.disconnect()
	if c.Target != "" {
		if err := s.countNodes(ctx); err != nil {
			return nil, err
		}
	}
	return w.run(ctx, s)
}

// newQueuePrefix returns a prefix that keeps a session's queues apart from any others on the server.
func newQueuePrefix() string { return "bench-" + strconv.FormatUint(rand.Uint64(), 36) + "-" }

// startFleet starts the session's own servers with the security features that c selects.
func (s *session) startFleet(ctx context.Context, c *Config) (err error) {
	if c.Secure {
		if err := s.fleet.secure(); err != nil {
			return err
		}
	}
	if c.Encrypt {
		if err := s.fleet.encrypt(); err != nil {
			return err
		}
	}
	if err := s.fleet.start(ctx); err != nil {
		return err
	}
	s.endpoints, err = s.fleet.endpoints(ctx)
	s.endpoints.producer.anyRelease, s.endpoints.worker.anyRelease = c.AnyRelease, c.AnyRelease
	return err
}

// newSession returns a session with the workload's defaults filled in. A rate and a span together determine the number of
// jobs.
func newSession(c Config, w *workload) *session {
	s := &session{log: c.Log, waits: defaultWaits, n: w.n, keys: c.Keys, rate: w.rate, span: w.span,
		interval: cmp.Or(c.Interval, w.interval, recurringInterval), cron: c.Cron, goWorker: c.GoWorker, claimMax: claimMax,
		outage: c.Outage, skew: c.Skew, queueConcurrency: c.QueueConcurrency, shards: c.Shards, hashedIDs: c.HashedIDs, skipDisk: c.SkipDisk}
	if c.waits != nil {
		s.waits = *c.waits
	}
	if c.For != 0 && w.span != 0 {
		s.span = c.For
	}
	if c.Rate != 0 {
		s.rate = c.Rate
	}
	paced := s.rate != 0 && s.span != 0 && w.name != scaleWorkload // there, the rate is that of a probe beside the stored jobs
	switch {
	case c.N != 0:
		s.n = c.N
	case paced:
		s.n = max(1, int(float64(s.rate)*s.span.Seconds()))
	}
	if c.N != 0 && paced && c.For == 0 {
		s.span = max(time.Second, time.Duration(float64(c.N)/float64(s.rate)*float64(time.Second)))
	}
	if w.name == scaleWorkload {
		s.shards = cmp.Or(c.Shards, scaleShards(s.n))
	}
	s.blank = Result{Workload: w.name, Nodes: max(1, c.Nodes), Settings: settings(&c)}
	return s
}

// limit returns the run's timeout. It is generous, so that only a stuck server exceeds it.
func (s *session) limit() time.Duration {
	return 10*time.Minute + 4*s.span + time.Duration(s.n)*time.Millisecond/2
}

func (s *session) connect() {
	s.producers, s.consumers, s.observers = newAPI(s.endpoints.producer), newAPI(s.endpoints.worker), newAPI(s.endpoints.producer)
	s.admin = newPlainAPI(s.endpoints.admin, 1)
}

func (s *session) disconnect() {
	for _, a := range []*api{s.producers, s.consumers, s.observers, s.admin} {
		a.close()
	}
}

// countNodes sets the number of nodes that the results report.
func (s *session) countNodes(ctx context.Context) error {
	resp, err := s.admin.cluster.GetCluster(ctx, &carillonv1.GetClusterRequest{})
	if err != nil {
		return fmt.Errorf("list the target's nodes: %w", err)
	}
	s.blank.Nodes = max(1, len(resp.GetNodes()))
	return nil
}

// result returns a new Result for n jobs.
func (s *session) result(n int) Result {
	r := s.blank
	r.N = n
	return r
}

// usage returns the resources that the server and the benchmark have used so far.
func (s *session) usage(ctx context.Context) (usage, error) {
	var pids []int
	if s.fleet != nil {
		pids = s.fleet.pids()
	}
	return takeUsage(ctx, s.admin.direct, s.endpoints.admin.bases, pids)
}

// plan makes a plan of n jobs of this session.
func (s *session) plan(n int, due func(int) int64) *plan {
	p := newPlan(s.seed(), n, s.queuePrefix, due)
	p.fairnessKeys, p.skew = s.keys, s.skew
	return p
}

func (s *session) seed() uint64 { return rand.Uint64() }

// maxSpan is the longest measurement. farAhead is the delay given to jobs that no workload waits for. They must not come due while
// the longest run is being prepared or measured, or they would count as corrupt.
const (
	maxSpan  = time.Hour
	farAhead = 24 * maxSpan
)

// warmUp creates some jobs that are not due within the run, and returns the number accepted per second.
func (s *session) warmUp(ctx context.Context) (perSecond float64, err error) {
	return s.warmUpWith(ctx, func(n int) *plan { return s.plan(n, at(time.Now().Add(farAhead))) })
}

// warmUpWith is like warmUp, but calls jobs to make the plan.
func (s *session) warmUpWith(ctx context.Context, jobs func(n int) *plan) (perSecond float64, err error) {
	n := min(20_000, max(1, s.n/20))
	start := time.Now()
	c := &creates{plan: jobs(n), print: &s.print}
	if err := createBatches(ctx, s.producers, c); err != nil {
		return 0, fmt.Errorf("warm up: %w", err)
	}
	return float64(n) / time.Since(start).Seconds(), nil
}

// auditQueues returns the queues that audit checks: all of them, or only those of this session if the server is shared.
func (s *session) auditQueues() []string {
	if s.queuePrefix == "" {
		return []string{""}
	}
	return s.plan(1, at(time.Time{})).queues
}

// audit lists this session's jobs on the server, and adds the missing and unexpected ones to r.
func (s *session) audit(ctx context.Context, r *Result) error {
	missing, extra, err := audit(ctx, s.observers, s.auditQueues(), &s.print)
	if err != nil {
		return fmt.Errorf("audit: %w", err)
	}
	r.Lost += missing
	r.Duplicates += extra
	if missing+extra > 0 {
		r.Examples = append(r.Examples, fmt.Sprintf("the job listing has %d missing and %d unexpected jobs", missing, extra))
	}
	return nil
}

// drive runs the workers, and beside if it is given, while work runs. It waits until all jobs of l are completed, or until there
// has been no progress for the stall timeout after the last due time. It returns the time of the last completion.
func (s *session) drive(ctx context.Context, l *ledger, workers func(context.Context) error, lastDue time.Time,
	work func(context.Context) error, beside ...func(context.Context) error) (end time.Time, err error) {
	working, stop := context.WithCancel(ctx)
	defer stop()
	group, working := errgroup.WithContext(working)
	for _, f := range append(beside, workers) {
		group.Go(func() error { return f(working) })
	}
	group.Go(func() error {
		defer stop()
		if err := work(working); err != nil {
			return err
		}
		if end, err = s.awaitCompletion(working, l, lastDue); err != nil {
			return err
		}
		return wait(working, s.waits.settle)
	})
	return end, group.Wait()
}

// awaitCompletion waits until the ledger finishes or stalls, and returns the time of the finish or of the last activity.
func (s *session) awaitCompletion(ctx context.Context, l *ledger, lastDue time.Time) (time.Time, error) {
	look := time.NewTicker(s.waits.stall / 40)
	defer look.Stop()
	for {
		select {
		case <-l.finished:
			return l.lastSeen(), nil
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		case now := <-look.C:
			if seen := l.lastSeen(); now.Sub(lastDue) > s.waits.stall && now.Sub(seen) > s.waits.stall {
				return seen, nil
			}
		}
	}
}
