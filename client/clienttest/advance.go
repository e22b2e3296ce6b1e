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
	// patience is for how long, in real time, Advance and AwaitWorker wait for workers at one instant.
	patience = 30 * time.Second
	// A server that has to be looked at again is looked at after lookFirst, and less and less often down to lookLast.
	lookFirst = 200 * time.Microsecond
	lookLast  = 20 * time.Millisecond
)

// Work runs a worker of the server until its test ends or the function it returns is called, which waits for the worker's
// end. From now on Advance waits for its queues: see there. A worker that ends with an error fails the test.
func (s *Server) Work(config client.WorkerConfig, handler client.Handler) (stop func()) {
	s.t.Helper()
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
		missing = without(w, config.Queues)
		return missing == "" || len(ended) > 0 // as when the server refuses its claim
	}) {
		s.t.Fatalf("clienttest: the worker does not wait for work of queue %q", missing)
	}
	return stop
}

// AwaitWorker returns when a worker that the test has started by itself, such as its program's, waits for work of each of the
// queues. From now on Advance waits for them: see there. It fails the test if none comes within half a minute.
func (s *Server) AwaitWorker(queues ...string) {
	s.t.Helper()
	missing := ""
	if !s.until(func(w node.Work) bool {
		missing = without(w, queues)
		return missing == ""
	}) {
		s.t.Fatalf("clienttest: no worker waits for work of queue %q", missing)
	}
	s.await(queues, 1)
}

// without is the first of the queues that no worker waits for, "" if there is none. Workers that hold something are busy.
func without(w node.Work, queues []string) string {
	for _, name := range queues {
		if w.Queues[name].Claims == 0 && w.Leased == 0 {
			return name
		}
	}
	return ""
}

// await has Advance wait for a worker more, or less, of the queues.
func (s *Server) await(queues []string, by int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range queues {
		s.queues[name] += by
	}
}

// Advance moves the clock ahead by d. It goes from one due instant to the next, so that everything fires at its own time and
// in order. If workers were announced, by Work or AwaitWorker, then at each instant, the first and the last among them, it
// waits until they have done what there is: no execution is leased, and none is ready in their queues unless a pause
// withholds it or a rate holds it back. So a test may assert when Advance returns, and no lease ends on the way: a handler has all the real time it
// needs, and takes none of the clock's.
//
// It fails the test if workers are not done with an instant after half a minute, as when a test has claimed something by
// itself, or a worker has ended. To have time pass meanwhile, so that leases end, call Client().AdvanceClock, which waits for
// nobody. With no workers announced Advance does the same. A handler must not call it.
func (s *Server) Advance(d time.Duration) {
	s.t.Helper()
	s.settle()
	now := s.Now()
	for goal := now.Add(d); ; {
		to := goal
		if next := s.clock().GetNextDueTime(); s.attended() && next != nil && next.AsTime().Before(goal) {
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

// advanceTo moves the clock, however many calls that takes.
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

// attended says whether there are workers to wait for.
func (s *Server) attended() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, workers := range s.queues {
		if workers > 0 {
			return true
		}
	}
	return false
}

// settle returns when the announced workers have nothing to do.
func (s *Server) settle() {
	s.t.Helper()
	if !s.attended() {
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

// left are the executions that announced workers have yet to take, by queue.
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
		parts = append(parts, fmt.Sprintf("%d are ready in queue %q, whose worker has not come back", left[name], name))
	}
	if len(parts) == 0 {
		return "none is ready"
	}
	return strings.Join(parts, ", ")
}

// until looks at the server until done says so, or patience has passed: false.
func (s *Server) until(done func(node.Work) bool) bool {
	s.t.Helper()
	wait := lookFirst
	for deadline := time.Now().Add(patience); ; wait = min(2*wait, lookLast) {
		work, err := s.node.Work(s.t.Context())
		if err != nil {
			s.t.Fatalf("clienttest: look at the server's work: %v", err)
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
