package replica

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/carillon-scheduler/carillon/node/clock"
)

// loop is the only goroutine that uses the Core.
func (h *Host) loop(ctx context.Context) error {
	defer h.setTicker(false)
	defer h.setStagger(false)
	stop := ctx.Done()
	var deadline <-chan time.Time
	for {
		h.pool.awaitOverdue()
		h.mail.drain(h.core)
		h.plan()
		busy := h.core.HasWork() && h.core.InFlight() < maxTurnsInFlight
		if busy {
			if err := h.turn(); err != nil {
				return err
			}
		} else {
			busy = h.checkNewIDs()
		}
		busy = h.copyPieces() || busy
		if stop == nil && h.core.Idle() && !h.core.HasWork() {
			return nil
		}
		h.setTicker(h.core.NeedsTick())
		h.setStagger(h.core.Staggered())
		if h.cfg.Standstills && h.awake == nil {
			h.awake = clock.Next(awakeEvery)
		}
		event, err := h.next(stop, deadline, busy)
		switch {
		case err != nil:
			return err
		case event == stopRequested:
			stop, deadline = nil, time.After(h.cfg.StopTimeout)
			h.core.Stop()
		case event == stopOverdue:
			return nil
		}
	}
}

type loopEvent uint8

const (
	inputArrived loopEvent = iota
	stopRequested
	stopOverdue
)

// next waits for the next event. If busy is true, it polls without blocking.
func (h *Host) next(stop <-chan struct{}, deadline <-chan time.Time, busy bool) (loopEvent, error) {
	var stagger <-chan time.Time
	if h.stagger != nil {
		stagger = h.stagger.C
	}
	var poll chan struct{}
	if busy {
		poll = alwaysReady
	}
	select {
	case done := <-h.durable:
		return inputArrived, h.syncDone(done)
	default:
	}
	select {
	case done := <-h.durable:
		return inputArrived, h.syncDone(done)
	case <-h.tick:
		h.tick = nil
		h.quiet += h.ticks
		for range h.ticks {
			h.core.Tick()
		}
	case <-h.awake:
		h.awake = nil
		h.now()
	case <-h.copyPause:
		h.copyPause = nil
	case <-stagger:
		h.stagger = nil
		h.core.Stagger()
	case <-stop:
		return stopRequested, nil
	case <-deadline:
		return stopOverdue, nil
	case <-h.planning.wanted:
		h.planning.request()
	case <-h.planning.due:
		h.planning.request()
	case <-h.mail.wake:
	case <-poll:
	}
	return inputArrived, nil
}

// alwaysReady is a closed channel, so a receive from it never blocks.
var alwaysReady = func() chan struct{} {
	ch := make(chan struct{})
	close(ch)
	return ch
}()

func (h *Host) syncDone(done synced) error {
	if done.err != nil {
		return fmt.Errorf("sync turn %d: %w", done.seq, done.err)
	}
	h.core.SyncDone(done.seq)
	return nil
}

// now reads the clock and checks whether the loop or a write has stalled since the previous reading.
func (h *Host) now() int64 {
	nowMS := h.cfg.Now()
	if !h.cfg.Standstills {
		return nowMS
	}
	if stalledMS := h.core.Awake(nowMS); stalledMS > 0 {
		h.cfg.Logger.Warn("the node stalled or its clock jumped forward; no lease expires because of this", "for", time.Duration(stalledMS)*time.Millisecond)
	}
	h.core.proposer.noteSlowWrites(nowMS, h.SyncAge())
	return nowMS
}

// turn runs one turn and distributes its output.
func (h *Host) turn() error {
	began := time.Now()
	turn, err := h.core.Turn(h.now())
	if err != nil {
		return err
	}
	if turn.Wait != nil {
		h.syncs <- turn
	}
	if h.cfg.Send != nil {
		for _, f := range turn.Frames {
			h.cfg.Send(f)
		}
	}
	if err := h.passSnapshots(turn); err != nil {
		return err
	}
	if err := h.passVerifies(turn); err != nil {
		return err
	}
	h.publish()
	for _, e := range turn.Events {
		h.dispatch(e)
	}
	for _, d := range turn.Results {
		d.Deliver()
	}
	for _, a := range turn.Applies {
		h.pool.start(a)
	}
	took := time.Since(began)
	h.worked.Add(int64(took))
	if h.cfg.Hooks.Turn != nil {
		h.cfg.Hooks.Turn(took)
	}
	if turn.Wrote {
		h.noteWrite()
	}
	return nil
}

// noteWrite records that the store is not idle, and has the engine's pressure sampled.
func (h *Host) noteWrite() {
	h.quiet = 0
	select {
	case h.turned <- struct{}{}:
	default:
	}
}

// checkNewIDs runs Core.CheckNewIDs and counts the time as work.
func (h *Host) checkNewIDs() bool {
	began := time.Now()
	checked := h.core.CheckNewIDs()
	h.worked.Add(int64(time.Since(began)))
	return checked
}

func (h *Host) dispatch(e Event) {
	listener, leases := h.cfg.Listener, h.cfg.Keeper
	switch e.Kind {
	case LeaseWanted:
		if leases == nil {
			h.core.LeaseHeld(e.Shard, e.Term)
			return
		}
		leases.Acquire(e.Shard, e.Term)
	case SteppedDown:
		if leases != nil {
			leases.Release(e.Shard)
		}
		if listener != nil && e.WasEstablished {
			listener.OnStepDown(e.Shard)
		}
	case Established:
		h.cfg.Logger.Debug("shard established", "shard", e.Shard, "term", e.Term)
		if listener != nil {
			listener.OnEstablished(e.Shard, e.Term)
		}
	case Applied:
		if listener != nil {
			listener.OnApplied(e.Shard, e.Effects)
		}
	case Sealed:
		if h.cfg.OnSealed != nil {
			h.cfg.OnSealed(e.Shard, e.Split)
		}
	case Changed:
		if h.cfg.OnChanged != nil {
			h.cfg.OnChanged(e.Shard, e.Term, e.Gen, e.Conf)
		}
	}
}

// publish makes the counters and the status of the last turn's replicas visible to other goroutines.
func (h *Host) publish() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.core.replicas.worked {
		if h.cfg.OnAdvanced != nil && r.applied.index > h.statuses[r.shard].Applied {
			h.cfg.OnAdvanced(r.shard)
		}
		h.statuses[r.shard] = h.core.statusOf(r)
		h.core.out.countRows(r)
	}
	if h.setVersion != h.core.replicas.version {
		h.setVersion = h.core.replicas.version
		maps.DeleteFunc(h.statuses, func(shard uint32, _ Status) bool { return h.core.replicas.byID[shard] == nil })
	}
	h.counters = h.core.Counters()
}

// setTicker starts or stops the tick timer. Wakeups are the main cost of an idle store, so it processes two ticks per
// wakeup. An idle store without peers needs no ticks at all.
func (h *Host) setTicker(on bool) {
	switch {
	case !on:
		h.tick = nil
	case h.tick == nil:
		h.ticks = 1
		if h.quiet >= quietTicks && clock.Until(2*TickInterval) > TickInterval {
			h.ticks = 2
		}
		h.tick = clock.Next(time.Duration(h.ticks) * TickInterval)
	}
}

// setStagger starts or stops the timer for staggered candidacies.
func (h *Host) setStagger(on bool) {
	switch {
	case on && h.stagger == nil:
		h.stagger = time.NewTimer(StaggerInterval)
	case !on && h.stagger != nil:
		h.stagger.Stop()
		h.stagger = nil
	}
}

// failPending fails every outstanding request when the loop ends, so that no caller is left waiting.
func (h *Host) failPending() {
	h.mail.close()
	h.core.Stop()
	h.mail.drain(h.core)
	for _, d := range h.core.Abandon() {
		d.Deliver()
	}
	for _, rows := range h.core.snapshots.abandonImports(h.core.unsynced) {
		h.imports <- importJob{rows: rows}
	}
}
