package sim

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// dispatcher drives a node's real dispatcher step by step, in virtual time, and is its host.
type dispatcher struct {
	n    *node
	real *dispatch.Dispatcher
	// planAt is when it plans next, 0: by nobody's wish. loading: a load is on the agenda.
	planAt  int64
	loading bool
	waits   []*wait
}

// wait is a call that waits for work.
type wait struct {
	waiter *dispatch.Waiter
	queues []string
	// over is told the leases, once. from is a node that has something meanwhile, nil: none is known.
	over func(leases []*storagev1.Execution, from *node)
	from *node
}

// newDispatcher makes one whose memory may be tiny, and which may be slow.
func newDispatcher(n *node) *dispatcher {
	c := n.c
	d := &dispatcher{n: n}
	pick := func(tiny, usual int) int {
		if !c.usual && c.rng.IntN(2) == 0 {
			return tiny
		}
		return usual
	}
	cfg := dispatch.Config{
		Clock:           func() time.Time { return time.UnixMicro(c.now) },
		Horizon:         time.Duration(pick(1, 60)) * time.Second,
		MaxTimers:       pick(64, 1_000_000),
		MaxReady:        pick(64, 65_536),
		RoundsPerSecond: pick(50, 2000),
		RoundBurst:      pick(1, 64),
		Grace:           time.Duration(pick(1, 100)) * time.Millisecond,
		CongestedLeases: pick(1, 500),
		Linger:          time.Duration(pick(1, 20)) * time.Millisecond,
		MinBatch:        pick(1, 32),
		Hint:            d.hint,
		Starved:         n.permits.wake,
		InterestChanged: d.tellInterest,
		NewHeads:        func(shard uint32, runs []fsm.KeyRun) { n.core.KeepRows(shard, runs) },
		Faults:          c.cfg.Faults.Dispatch,
	}
	var err error
	if d.real, err = dispatch.New(cfg, host{d}); err != nil {
		c.fail("%s: %w", n, err)
		return d
	}
	d.real.SetBusy(pick(1, 0) == 1)
	return d
}

// rebuild throws the node's dispatcher away, with all that it knows and everybody who waits there, and makes another one for
// the shards that the node leads.
func (n *node) rebuild() {
	n.c.count(DispatcherRebuilt)
	n.dispatcher = newDispatcher(n)
	for _, shard := range slices.Sorted(maps.Keys(n.leaderships)) {
		n.dispatcher.real.Takeover(shard, n.leaderships[shard].term)
	}
	n.dispatcher.look()
}

func (d *dispatcher) current() bool { return d.n.dispatcher == d }

// look does what the dispatcher was woken for, soon, and answers whose wait is over. It is called after everything that
// happens to the dispatcher.
func (d *dispatcher) look() {
	d.waits = slices.DeleteFunc(d.waits, func(w *wait) bool {
		leases, over := w.waiter.Over()
		if over {
			w.over(leases, w.from)
		}
		return over
	})
	c := d.n.c
	plan, load := d.real.Woken()
	if plan {
		d.planIn(c.between(1, millisecond))
	}
	if load && !d.loading {
		d.loading = true
		d.after(c.between(10, 5*millisecond), d.load)
	}
}

// after lets something happen to the dispatcher in t, unless it is thrown away by then.
func (d *dispatcher) after(t int64, do func()) {
	d.n.after(t, func() {
		if d.current() {
			do()
		}
	})
}

// planIn has it plan in t at the latest.
func (d *dispatcher) planIn(t int64) {
	at := d.n.c.now + t
	if d.planAt > d.n.c.now && d.planAt <= at {
		return
	}
	d.planAt = at
	d.after(t, func() {
		if d.planAt == at {
			d.planAt = 0
			d.plan()
		}
	})
}

func (d *dispatcher) plan() {
	sleep := d.real.Plan()
	d.n.poke()
	if sleep < time.Hour {
		d.planIn(max(sleep.Microseconds(), millisecond))
	}
	d.look()
}

func (d *dispatcher) load() {
	more, err := d.real.Load(context.Background())
	if err != nil {
		d.n.stopped(err)
		return
	}
	if d.loading = more; more {
		d.after(d.n.c.between(10, 5*millisecond), d.load)
	}
	d.look()
}

// poll takes in a call that asks for work.
func (d *dispatcher) poll(req dispatch.PollRequest, over func([]*storagev1.Execution, *node)) {
	leases, waiter, err := d.real.Begin(req)
	switch {
	case err != nil:
		d.n.stopped(err)
		return
	case waiter == nil:
		over(leases, nil)
		return
	}
	w := &wait{waiter: waiter, queues: req.Queues, over: over}
	d.waits = append(d.waits, w)
	length := max(req.Wait, 20*time.Millisecond).Microseconds()
	if d.n.c.chance(20) {
		d.n.c.count(PollLeft)
		d.after(d.n.c.between(1, length), func() { d.leave(w) })
	}
	d.after(length, func() { d.expire(w) })
	d.look()
}

// expire ends a call whose time is over.
func (d *dispatcher) expire(w *wait) {
	if slices.Contains(d.waits, w) && w.waiter.Expire() {
		d.forget(w)
		w.over(nil, w.from)
	}
	d.look()
}

// leave ends a call whose caller is gone.
func (d *dispatcher) leave(w *wait) {
	if slices.Contains(d.waits, w) {
		d.forget(w)
		w.waiter.Leave()
	}
	d.look()
}

func (d *dispatcher) forget(w *wait) {
	d.waits = slices.DeleteFunc(d.waits, func(other *wait) bool { return other == w })
}

// tellInterest tells the other nodes for which queues polls wait here.
func (d *dispatcher) tellInterest() {
	queues := d.real.Interest()
	for _, to := range d.n.c.nodes {
		if to != d.n {
			d.n.c.net.tell(d.n, to, func() { to.dispatcher.interest(d.n, queues) })
		}
	}
}

func (d *dispatcher) interest(of *node, queues []string) {
	d.real.SetInterest(of.name, queues)
	d.look()
}

// hint tells another node that there is something here.
func (d *dispatcher) hint(name string, queues []string) {
	for _, to := range d.n.c.nodes {
		if to.name == name {
			d.n.c.net.tell(d.n, to, func() { to.dispatcher.hinted(d.n, queues) })
		}
	}
}

// hinted has one who waits here for one of these queues go to the node that has something.
func (d *dispatcher) hinted(from *node, queues []string) {
	for _, w := range d.waits {
		if w.from == nil && slices.ContainsFunc(w.queues, func(q string) bool { return slices.Contains(queues, q) }) {
			d.n.c.count(Hinted)
			w.from = from
			d.expire(w)
			return
		}
	}
}

// host is what the real dispatcher needs of its node.
type host struct{ d *dispatcher }

func (h host) ProposeAll(all []dispatch.Proposal) {
	d := h.d
	for _, p := range all {
		d.n.propose(p.Shard, p.Command, func(r fsm.Result, err error) {
			if d.current() {
				p.Done(r, err)
				d.look()
			}
		})
	}
}

func (h host) Rows(shard uint32) dispatch.Rows     { return h.d.n.rows(shard) }
func (h host) ShardOf(tenant, jobID string) uint32 { return h.d.n.c.shardOf(tenant, jobID) }
func (h host) Now() int64                          { return h.d.n.clockMS() }
func (h host) MayFire() bool                       { return true }
func (c *cluster) shardOf(tenant, jobID string) (id uint32) {
	return 1 + uint32(fsm.Slot(tenant, jobID))%c.shards
}
