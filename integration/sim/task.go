package sim

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/route"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
)

// scheduler runs blocking code, such as route.Poller.Poll, deterministically. Each call is a task: a coroutine that runs until
// it has to wait for a condition. After every event the conditions are checked in the order in which they were registered, so
// only one task runs at a time and the order depends on nothing but the seed.
type scheduler struct {
	triggers []*trigger
	// running is the task that has control, or nil while an event runs.
	running *task
}

// trigger calls fire once, when ready returns true and the node is not paused. If the node stops first, it calls abort instead.
type trigger struct {
	n     *node
	life  int
	ready func() bool
	fire  func()
	abort func()
	done  bool
}

// task is a coroutine on a node.
type task struct {
	resume, kill func()
	yield        func(struct{}) bool
}

// taskKilled is the panic value that unwinds a task whose node has stopped.
type taskKilled struct{}

func always() bool { return true }

// when registers a trigger on the node. abort may be nil.
func (n *node) when(ready func() bool, fire, abort func()) *trigger {
	t := &trigger{n: n, life: n.life, ready: ready, fire: fire, abort: abort}
	n.c.scheduler.triggers = append(n.c.scheduler.triggers, t)
	return t
}

// run fires triggers until none is ready.
func (s *scheduler) run() {
	for progress := true; progress; {
		progress = false
		for i := 0; i < len(s.triggers); i++ { // The slice grows during the loop.
			switch t := s.triggers[i]; {
			case t.done:
			case t.n.life != t.life:
				t.cancel()
			case t.n.live() && t.ready():
				t.done, progress = true, true
				t.fire()
			}
		}
		s.triggers = slices.DeleteFunc(s.triggers, func(t *trigger) bool { return t.done })
	}
}

// close kills the remaining tasks at the end of a run, which would otherwise leak their goroutines.
func (s *scheduler) close() {
	for _, t := range s.triggers {
		t.cancel()
	}
}

func (t *trigger) cancel() {
	if !t.done && t.abort != nil {
		t.abort()
	}
	t.done = true
}

// spawn runs fn as a task on the node, starting after the current event.
func (n *node) spawn(fn func()) {
	n.when(always, func() { n.c.scheduler.start(fn) }, nil)
}

func (s *scheduler) start(fn func()) {
	t := &task{}
	next, stop := iter.Pull(func(yield func(struct{}) bool) {
		defer func() {
			if p := recover(); p != nil && p != (taskKilled{}) {
				panic(p)
			}
		}()
		t.yield = yield
		fn()
	})
	t.kill = stop
	t.resume = func() {
		s.running = t
		next()
		s.running = nil
	}
	t.resume()
}

// await suspends the running task until ready returns true. If the node stops first, await does not return: the task is
// unwound and only its deferred calls run.
func (n *node) await(ready func() bool) {
	t := n.c.scheduler.running
	n.when(ready, t.resume, t.kill)
	if !t.yield(struct{}{}) {
		panic(taskKilled{})
	}
}

// sleep suspends the running task for d microseconds.
func (n *node) sleep(d int64) {
	woken := false
	n.after(d, func() { woken = true })
	n.await(func() bool { return woken })
}

// env gives package route the virtual clock, tasks and the simulated network of one node.
type env struct{ n *node }

var _ route.Env = env{}

func (e env) Now() time.Time { return time.UnixMicro(e.n.c.now) }

// Sleep is called for a claim only by route's findLeases, while it waits for a shard.
func (e env) Sleep(ctx context.Context, d time.Duration) error {
	c := e.n.c
	if call := exchangeOf(ctx); call != nil && call.waitingSince == 0 {
		call.waitingSince = c.now
	}
	until := c.now + d.Microseconds()
	e.n.await(func() bool { return c.now >= until || ctx.Err() != nil })
	return context.Cause(ctx)
}

// WithTimeout adds no event, because most timeouts never expire. The context ends with the first event after its deadline,
// and every node has an event at least every 50 ms.
func (e env) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	c := e.n.c
	deadline := c.now + d.Microseconds()
	if outer, ok := ctx.Deadline(); ok {
		deadline = min(deadline, outer.UnixMicro())
	}
	inner, cancel := context.WithCancelCause(ctx)
	timer := e.n.when(func() bool { return c.now >= deadline }, func() { cancel(context.DeadlineExceeded) }, nil)
	return deadlineContext{inner, deadline}, func() {
		timer.cancel()
		cancel(context.Canceled)
	}
}

// deadlineContext is a context with a deadline in virtual time.
type deadlineContext struct {
	context.Context
	deadline int64
}

func (d deadlineContext) Deadline() (time.Time, bool) { return time.UnixMicro(d.deadline), true }

func (d deadlineContext) Err() error {
	if d.Context.Err() == nil {
		return nil
	}
	return context.Cause(d.Context)
}

func (e env) AfterFunc(ctx context.Context, f func()) (stop func() bool) {
	t := e.n.when(func() bool { return ctx.Err() != nil }, f, nil)
	return func() bool {
		stopped := !t.done
		t.cancel()
		return stopped
	}
}

func (e env) Parallel(n int, fn func(i int)) {
	pending := 0
	for i := 1; i < n; i++ {
		pending++
		e.n.spawn(func() {
			fn(i)
			pending--
		})
	}
	if n > 0 {
		fn(0)
	}
	if pending > 0 {
		e.n.await(func() bool { return pending == 0 })
	}
}

func (e env) Client(addr string) clusterv1connect.NodeServiceClient {
	return &nodeClient{from: e.n, store: addr}
}
