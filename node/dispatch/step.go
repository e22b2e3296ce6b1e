package dispatch

import (
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/polls"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	sharding "github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Plan makes one plan, submits its proposals and sends its notifications. It returns how long the planner may sleep
// unless it is woken. Run calls it. A caller that replaces Run must call it when Woken reports plan, and when the sleep
// has elapsed on Config.Clock.
func (d *Dispatcher) Plan() (sleep time.Duration) { return d.PlanEntries(nil) }

// PlanEntries is Plan for a host that is about to cut log entries. next holds their commands so far, by shard, and those shards must
// have no other entry that has yet to be passed to Applied. If the host puts the plan's proposals at the end of these entries, they
// can lease the jobs that the entries create.
func (d *Dispatcher) PlanEntries(next map[uint32][]*storagev1.Command) (sleep time.Duration) {
	proposals, sleep := d.plan(d.cfg.Clock(), next)
	d.propose(proposals)
	d.notify()
	d.cfg.Planned()
	return sleep
}

// notify invokes the callbacks that the last plan scheduled. It does not hold the lock while they run.
func (d *Dispatcher) notify() {
	d.mu.Lock()
	hints := d.polls.TakeHints()
	starved := d.ready.Limiter.TakeStarved()
	d.mu.Unlock()
	for _, h := range hints {
		d.cfg.Hint(h.Node, h.Queues)
	}
	if starved {
		d.cfg.Starved()
	}
}

// PlanWanted returns the channel that wakes the planner. It is for callers that replace Run.
func (d *Dispatcher) PlanWanted() <-chan struct{} { return d.wakePlanner }

// propose submits proposals, if there are any. The caller must not hold the lock.
func (d *Dispatcher) propose(proposals []sharding.Command) {
	if len(proposals) > 0 {
		d.host.ProposeAll(proposals)
	}
}

// Load runs the next pending load and reports whether there was one, in which case more may follow. An error means that
// a shard's rows cannot be read. Run calls it. A caller that replaces Run must call it when Woken reports load.
func (d *Dispatcher) Load(ctx context.Context) (more bool, err error) {
	job := d.loader.nextLoad()
	if job == nil {
		return false, nil
	}
	return true, job(ctx)
}

// Woken reports whether Plan or Load needs to be called, and clears both signals. It is for callers that replace Run.
func (d *Dispatcher) Woken() (plan, load bool) { return woken(d.wakePlanner), woken(d.wakeLoader) }

func woken(ch chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// Waiter is a pending call to Begin: a poll that waits without blocking a goroutine. Its methods are not safe for
// concurrent use.
type Waiter struct {
	d *Dispatcher
	p *polls.Poll
}

// Begin is the form of Poll for callers that cannot block. It returns either an immediate result or a Waiter. The
// caller must call the Waiter's Expire method when req.Wait has elapsed.
func (d *Dispatcher) Begin(req backend.PollRequest) ([]*storagev1.Execution, *Waiter, error) {
	leases, p, err := d.begin(&req)
	if p == nil {
		return leases, nil, err
	}
	return nil, &Waiter{d, p}, nil
}

// Over reports whether the poll has completed, and if so returns its leases, of which there may be none. It must not be
// called again after it returns true.
func (w *Waiter) Over() ([]*storagev1.Execution, bool) {
	select {
	case <-w.p.Done():
		return w.d.handOver(w.p), true
	default:
		return nil, false
	}
}

// Expire ends the wait. It returns true if the call is finished, without leases. Otherwise leases may still be in
// flight, and the caller must keep checking Over.
func (w *Waiter) Expire() bool { return w.d.expire(w.p) }

// Leave abandons the call because its caller has gone. If it was the poll's last call, the poll's leases are released,
// including those still in flight.
func (w *Waiter) Leave() { w.d.leave(w.p) }
