package bench

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ledger is the benchmark's independent record of every item of a plan. It records what the server acknowledged, delivered and
// accepted as complete, and counts each violation of the delivery guarantees. It is safe for concurrent use, and callers pass
// whole batches to keep lock contention low.
type ledger struct {
	// suspends means that a completion leaves its execution asleep. It is set before the ledger is used.
	suspends bool

	plan *plan

	mu    sync.Mutex
	items []account
	// again holds the latest receipt time of items that were delivered more than once, which should be rare.
	again map[int]time.Time
	tally tally
	// target is the number of completed items at which finished is closed. It is negative until it is known.
	target    int
	finished  chan struct{}
	lastEvent time.Time
}

// account is the ledger's record of one item.
type account struct {
	fencing    uint64 // fencing token of the latest lease
	completed  uint64 // fencing token of the accepted completion
	latenessUS int32  // lateness of the first delivery
	attempt    uint32 // attempt number of the latest lease; 0 if never delivered
	state      jobState
}

// jobState is the outcome of a create request, as the server reported it.
type jobState uint8

const (
	unsent   jobState = iota // never offered
	accepted                 // acknowledged: it must arrive
	unknown                  // the response was lost or ambiguous: it may arrive
	shed                     // refused: it must not arrive
)

// tally counts what the ledger saw, in items.
type tally struct {
	accepted    int // acknowledged creates
	shed        int // refused creates
	unknown     int // creates that may have been accepted
	delivered   int // received at least once
	completed   int // with an accepted completion
	redelivered int // further attempts after a lease had ended
	duplicates  int // unexpected repeat deliveries, and second accepted completions
	early       int // received before the nominal time
	corrupt     int // wrong payload, tenant, queue or nominal time, or never accepted
	stale       int // completions refused because the lease was no longer ours
	lost        int // acknowledged, but not completed; set by close
	examples    []string
}

// maxExamples is the number of violations whose descriptions are kept.
const maxExamples = 10

// newLedger returns a ledger for the items of p. target is the number of completions at which finished is closed, or negative if
// expect will set it later.
func newLedger(p *plan, target int) *ledger {
	return &ledger{
		plan:      p,
		items:     make([]account, p.items()),
		again:     make(map[int]time.Time),
		target:    target,
		finished:  make(chan struct{}),
		lastEvent: time.Now(),
	}
}

// created records the final outcome of creating job i, for all of its items.
func (l *ledger) created(i int, s jobState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for item := i; item < len(l.items); item += l.plan.n {
		l.items[item].state = s
		switch s {
		case accepted:
			l.tally.accepted++
		case shed:
			l.tally.shed++
		case unknown:
			l.tally.unknown++
		}
	}
}

// delivery is a lease that was received and must be completed.
type delivery struct {
	item  int
	lease *carillonv1.Lease
}

// receive notes leases that arrived at instant at and returns those that belong to this ledger's items. Payloads are
// checked before the lock is taken.
func (l *ledger) receive(at time.Time, leases []*carillonv1.Lease) []delivery {
	out := make([]delivery, 0, len(leases))
	var foreign []string
	for _, lease := range leases {
		item, why := l.plan.item(lease)
		if why != "" {
			foreign = append(foreign, fmt.Sprintf("execution %s: %s", lease.GetExecutionId(), why))
			continue
		}
		out = append(out, delivery{item: item, lease: lease})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastEvent = at
	for _, words := range foreign {
		l.note(&l.tally.corrupt, words)
	}
	for _, d := range out {
		l.receiveOne(at, d)
	}
	return out
}

func (l *ledger) receiveOne(at time.Time, d delivery) {
	item, lease := &l.items[d.item], d.lease
	due := time.UnixMilli(l.plan.due(d.item))
	if why := l.mismatch(d); why != "" {
		l.note(&l.tally.corrupt, fmt.Sprintf("%s: %s", l.plan.name(d.item), why))
	}
	if at.Before(due) {
		l.note(&l.tally.early, fmt.Sprintf("%s: received %v before its time", l.plan.name(d.item), due.Sub(at)))
	}
	if item.attempt == 0 {
		item.attempt, item.fencing = max(1, lease.GetAttempt()), lease.GetFencingNumber()
		item.latenessUS = int32(min(at.Sub(due).Microseconds(), math.MaxInt32))
		l.tally.delivered++
		return
	}
	l.receiveAgain(at, due, d)
}

// receiveAgain checks a repeated delivery. It is valid only as the next attempt after a lease ended without a completion.
func (l *ledger) receiveAgain(at, due time.Time, d delivery) {
	item, lease := &l.items[d.item], d.lease
	last, seen := l.again[d.item]
	if !seen {
		last = due.Add(time.Duration(item.latenessUS) * time.Microsecond)
	}
	switch {
	case item.completed != 0:
		l.note(&l.tally.duplicates, l.plan.name(d.item)+": delivered again after its completion was accepted")
	case lease.GetAttempt() <= item.attempt || lease.GetFencingNumber() <= item.fencing:
		l.note(&l.tally.duplicates, fmt.Sprintf("%s: delivered twice as attempt %d, fencing numbers %d and %d",
			l.plan.name(d.item), lease.GetAttempt(), item.fencing, lease.GetFencingNumber()))
	case at.Sub(last) < lease.GetLeaseLength().AsDuration():
		l.note(&l.tally.duplicates, fmt.Sprintf("%s: delivered again after %v, under a lease of %v",
			l.plan.name(d.item), at.Sub(last), lease.GetLeaseLength().AsDuration()))
	default:
		l.tally.redelivered++
	}
	item.attempt, item.fencing = max(item.attempt, lease.GetAttempt()), max(item.fencing, lease.GetFencingNumber())
	l.again[d.item] = at
}

// mismatch describes how a delivery differs from the plan, or returns "" if it matches.
func (l *ledger) mismatch(d delivery) string {
	switch lease, job := d.lease, l.plan.job(d.item); {
	case lease.GetTenant() != l.plan.tenant(job):
		return "its tenant is " + lease.GetTenant()
	case lease.GetQueue() != l.plan.queue(job):
		return "its queue is " + lease.GetQueue()
	case !lease.GetNominalTime().AsTime().Equal(time.UnixMilli(l.plan.nominal(d.item))):
		return "its nominal time is " + lease.GetNominalTime().AsTime().Format(time.RFC3339Nano)
	}
	return ""
}

// complete records the results of completions and returns those that must be retried. A repeated result for the same lease
// counts as the same completion.
func (l *ledger) complete(done []delivery, results []*carillonv1.CompleteResult) (again []delivery, err error) {
	if len(results) != len(done) {
		return nil, fmt.Errorf("complete %d executions: %d results", len(done), len(results))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastEvent = time.Now()
	want := carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	if l.suspends {
		want = carillonv1.ExecutionState_EXECUTION_STATE_RETRYING
	}
	for k, d := range done {
		if e := results[k].GetError(); e != nil {
			switch {
			case e.GetCode() == "failed_precondition":
				l.tally.stale++
			case retryableCode(e.GetCode()):
				again = append(again, d)
			default:
				return nil, fmt.Errorf("complete execution %s: %s: %s", d.lease.GetExecutionId(), e.GetCode(), e.GetMessage())
			}
			continue
		}
		if s := results[k].GetState(); s != want {
			l.note(&l.tally.corrupt, fmt.Sprintf("%s: completed successfully, but the server returned %v", l.plan.name(d.item), s))
		}
		l.completeOne(d)
	}
	l.checkFinished()
	return again, nil
}

func (l *ledger) completeOne(d delivery) {
	item, fencing := &l.items[d.item], d.lease.GetFencingNumber()
	switch {
	case item.completed == 0:
		item.completed = max(1, fencing)
		l.tally.completed++
	case item.completed != max(1, fencing):
		l.note(&l.tally.duplicates, fmt.Sprintf("%s: two completions accepted, fencing numbers %d and %d",
			l.plan.name(d.item), item.completed, fencing))
	}
}

// expect sets the number of completions after which finished is closed.
func (l *ledger) expect(target int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.target = target
	l.checkFinished()
}

// mayArrive returns the number of creates that were acknowledged or had an ambiguous outcome.
func (l *ledger) mayArrive() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.tally.accepted + l.tally.unknown
}

func (l *ledger) checkFinished() {
	if l.target < 0 || l.tally.completed < l.target {
		return
	}
	select {
	case <-l.finished:
	default:
		close(l.finished)
	}
}

// lastSeen returns the time of the latest delivery or completion.
func (l *ledger) lastSeen() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastEvent
}

// close computes the final tally, after which nothing more may be recorded. Acknowledged items that were not completed count as
// lost, and rejected items that were delivered count as corrupt.
func (l *ledger) close() tally {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tally.lost = 0
	for i := range l.items {
		item := &l.items[i]
		switch {
		case item.state == accepted && item.completed == 0:
			l.note(&l.tally.lost, fmt.Sprintf("%s: accepted, %d attempts seen, not completed", l.plan.name(i), item.attempt))
		case (item.state == shed || item.state == unsent) && item.attempt != 0:
			l.note(&l.tally.corrupt, fmt.Sprintf("%s: delivered, but its create was refused", l.plan.name(i)))
		}
	}
	return l.tally
}

// note counts a violation and keeps the descriptions of the first few.
func (l *ledger) note(counter *int, words string) {
	*counter++
	if len(l.tally.examples) < maxExamples {
		l.tally.examples = append(l.tally.examples, words)
	}
}

// lateness returns the lateness of each delivered item's first delivery, in microseconds and in no particular order.
func (l *ledger) lateness() []int32 { return l.latenessOf(0, len(l.items)) }

// latenessOf is like lateness, for the items first to end-1.
func (l *ledger) latenessOf(first, end int) []int32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]int32, 0, end-first)
	for i := first; i < end; i++ {
		if l.items[i].attempt != 0 {
			out = append(out, l.items[i].latenessUS)
		}
	}
	return out
}

// settled returns the account of each item.
func (l *ledger) settled() []account {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.items)
}

// receipt is when an item was first received.
type receipt struct {
	dueMS      int64
	latenessUS int32
}

// atUS returns the time of receipt in Unix microseconds.
func (r receipt) atUS() int64 { return r.dueMS*1000 + int64(r.latenessUS) }

// receipts returns the first receipt of every item delivered, in no order.
func (l *ledger) receipts() []receipt {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]receipt, 0, l.tally.delivered)
	for i := range l.items {
		if l.items[i].attempt != 0 {
			out = append(out, receipt{dueMS: l.plan.due(i), latenessUS: l.items[i].latenessUS})
		}
	}
	return out
}
