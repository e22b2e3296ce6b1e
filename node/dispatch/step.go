package dispatch

import (
	"context"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Plan makes one plan, proposes what it says and tells whom it concerns. It returns how long nothing will be to do, unless
// something happens. Run's planner calls it; who has no goroutine for that calls it in place of Run, when Woken says so and
// when that time is over, by Config.Clock.
func (d *Dispatcher) Plan() (sleep time.Duration) {
	proposals, sleep := d.plan(d.cfg.Clock())
	if len(proposals) > 0 {
		d.host.ProposeAll(proposals)
	}
	d.tell()
	d.cfg.Planned()
	return sleep
}

// Load reads the next of what is to be read, and says whether there was any: then there may be more. An error says that a
// shard's rows cannot be read. Run's loader calls it; who calls it in place of Run does when Woken says so.
func (d *Dispatcher) Load(ctx context.Context) (more bool, err error) {
	job := d.loader.nextJob()
	if job == nil {
		return false, nil
	}
	return true, job(ctx)
}

// Woken says, once for each time, that Plan or Load is to be called. It is for who drives the dispatcher in place of Run.
func (d *Dispatcher) Woken() (plan, load bool) { return woken(d.wakePlanner), woken(d.wakeLoader) }

func woken(ch chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// Waiter is a poll's call that waits without a goroutine. Its methods are not safe for concurrent use.
type Waiter struct {
	d *Dispatcher
	p *poll
}

// Begin is Poll for who does not wait on a goroutine: it returns what there is to return at once, or who waits for it, which
// is to be told when req.Wait is over.
func (d *Dispatcher) Begin(req PollRequest) ([]*storagev1.Execution, *Waiter, error) {
	leases, p, err := d.begin(&req)
	if p == nil {
		return leases, nil, err
	}
	return nil, &Waiter{d, p}, nil
}

// Over returns true and the leases, or none, once the poll has come to its end. It is not to be called again then.
func (w *Waiter) Over() ([]*storagev1.Execution, bool) {
	select {
	case <-w.p.done:
		return w.d.handOver(w.p), true
	default:
		return nil, false
	}
}

// Expire says that the wait is over. It returns true if that is the call's end, without leases; otherwise what is on its way
// to the poll is still to come, and then it is Over.
func (w *Waiter) Expire() bool { return w.d.expire(w.p) }

// Leave ends the call because its caller is gone. If none of the poll's calls is left, what it got, or gets, is given back.
func (w *Waiter) Leave() { w.d.leave(w.p) }
