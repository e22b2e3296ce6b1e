package clienttest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// workerTimeout is how long, in real time, to wait for workers at one virtual
	// instant.
	workerTimeout = slowdown * 30 * time.Second
	// The interval at which the server is polled doubles from minPollInterval to
	// maxPollInterval.
	minPollInterval = 200 * time.Microsecond
	maxPollInterval = 20 * time.Millisecond
)

// Work starts a worker and registers its queues, so that [Server.Advance] waits for
// their executions. The worker runs until the test ends or stop is called; stop waits
// for it to exit. If the worker exits with an error, the test fails. By default, a job
// without a handler fails at once instead of waiting for a newer worker, and on the
// virtual clock a durable call that must wait is suspended without lingering.
func (s *Server) Work(config client.WorkerConfig, handler client.Handler) (stop func()) {
	s.t.Helper()
	if config.WaitForUpgrade == 0 {
		config.WaitForUpgrade = -1
	}
	if config.Linger == 0 && s.isVirtual {
		config.Linger = -1
	}
	worker := client.NewWorker(s.client, config, handler)
	if err := worker.Validate(); err != nil {
		s.t.Fatalf("clienttest: worker: %v", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(ctx) }()
	stop = func() {
		cancel()
		if err, first := <-ended; first {
			close(ended)
			s.await(config.Queues, -1)
			if err != nil {
				s.t.Errorf("clienttest: worker ended: %v", err)
			}
		}
	}
	s.t.Cleanup(stop)
	s.await(config.Queues, 1)
	missing := ""
	if !s.until(func(w node.Work) bool {
		missing = unpolledQueue(w, config.Queues)
		return missing == "" || len(ended) > 0 // the worker exits if the server rejects its claim
	}) {
		s.t.Fatalf("clienttest: the worker did not start polling queue %q", missing)
	}
	return stop
}

// AwaitWorker is the counterpart of [Server.Work] for a worker that the test starts
// itself, such as the program under test. It blocks until a worker is polling each of
// the queues, and registers them so that [Server.Advance] waits for their executions.
// It fails the test after 30 seconds, or after 5 minutes with the race detector.
func (s *Server) AwaitWorker(queues ...string) {
	s.t.Helper()
	missing := ""
	if !s.until(func(w node.Work) bool {
		missing = unpolledQueue(w, queues)
		return missing == ""
	}) {
		s.t.Fatalf("clienttest: no worker is polling queue %q", missing)
	}
	s.await(queues, 1)
}

// unpolledQueue returns the first queue that no worker is polling, or "" if there is
// none. While any execution is leased, workers are assumed to be present but busy.
func unpolledQueue(w node.Work, queues []string) string {
	for _, name := range queues {
		if w.Queues[name].Claims == 0 && w.Leased == 0 {
			return name
		}
	}
	return ""
}

// await adjusts the number of registered workers of each queue.
func (s *Server) await(queues []string, by int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range queues {
		s.queues[name] += by
	}
}

// Advance moves the virtual clock forward by d. It steps from one due time to the
// next, so that jobs fire in order and each at its scheduled time. That includes
// durable sleeps and timeouts. A job that waits for a signal does not block Advance, and
// Advance(0) after the signal lets it continue.
//
// If workers were registered with [Server.Work] or [Server.AwaitWorker], Advance waits
// at every step, including the first and last, until they are idle: no execution is
// leased, and none is ready in their queues except those that are paused or rate
// limited. A test can therefore check results as soon as Advance returns. The clock
// does not move while a handler runs, so no lease expires.
//
// Advance fails the test if the workers are not idle after 30 seconds of real time (5 minutes with the race detector) at
// one step, for example because the test claimed an execution itself or a worker has
// exited. To move the clock without waiting, so that leases can expire, call
// Client().AdvanceClock. Advance behaves that way too if no workers are registered. It
// must not be called from a handler.
func (s *Server) Advance(d time.Duration) {
	s.t.Helper()
	s.settle()
	now := s.Now()
	for goal := now.Add(d); ; {
		to := goal
		if next := s.clock().GetNextDueTime(); s.hasWorkers() && next != nil && next.AsTime().Before(goal) {
			to = later(next.AsTime(), now)
		}
		s.advanceTo(to)
		s.settle()
		if to.Equal(goal) {
			return
		}
		now = to
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// advanceTo calls AdvanceClock until the clock has reached to.
func (s *Server) advanceTo(to time.Time) {
	s.t.Helper()
	for done := false; !done; {
		ctx, cancel := context.WithTimeout(s.t.Context(), callTimeout)
		res, err := s.client.AdvanceClock(ctx, &carillonv1.AdvanceClockRequest{
			Goal: &carillonv1.AdvanceClockRequest_To{To: timestamppb.New(to)},
		})
		cancel()
		if err != nil {
			s.t.Fatalf("clienttest: advance clock to %s: %v", to.Format(time.RFC3339Nano), err)
		}
		done = res.GetDone()
	}
}

// hasWorkers reports whether any workers are registered.
func (s *Server) hasWorkers() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, workers := range s.queues {
		if workers > 0 {
			return true
		}
	}
	return false
}

// settle blocks until the registered workers are idle.
func (s *Server) settle() {
	s.t.Helper()
	if !s.hasWorkers() {
		return
	}
	var last node.Work
	if !s.until(func(w node.Work) bool {
		last = w
		return w.Settled && w.Leased == 0 && len(s.left(w)) == 0
	}) {
		s.t.Fatalf("clienttest: at %s workers are not done: %d executions are leased, and %s", s.Now().Format(time.RFC3339Nano),
			last.Leased, describe(s.left(last)))
	}
}

// left returns, by queue, the number of executions that registered workers have yet to
// claim.
func (s *Server) left(w node.Work) map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	left := map[string]int{}
	for name, q := range w.Queues {
		if s.queues[name] > 0 && q.Ready > 0 && q.Claims == 0 {
			left[name] = q.Ready
		}
	}
	return left
}

func describe(left map[string]int) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(left)) {
		parts = append(parts, fmt.Sprintf("%d are ready in queue %q, which no worker is polling", left[name], name))
	}
	if len(parts) == 0 {
		return "none is ready"
	}
	return strings.Join(parts, ", ")
}

// until polls the server until done returns true. It returns false after
// workerTimeout.
func (s *Server) until(done func(node.Work) bool) bool {
	s.t.Helper()
	wait := minPollInterval
	for deadline := time.Now().Add(workerTimeout); ; wait = min(2*wait, maxPollInterval) {
		work, err := s.node.Work(s.t.Context())
		if err != nil {
			s.t.Fatalf("clienttest: read the server's pending work: %v", err)
		}
		if done(work) {
			return true
		}
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(wait)
	}
}
