package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/replica"
)

// Watchdog probes this node for its heartbeats, and hands over its leaderships while it is unfit to lead: while it is much slower than
// its peers, or its clock is not trusted. It also knows which nodes may receive leaderships. All exported fields are required.
type Watchdog struct {
	Local        *hosted.Shards
	Peers        *Peers
	StalledDisks *StalledDisks
	// YieldControlPlane moves etcd's leadership to one of the stores, if this node has it. It may block.
	YieldControlPlane func(ctx context.Context, to []string)
	Alarms            *alarm.Board
	Logger            *slog.Logger

	// longestSync is the duration of the longest sync that has ended since the last probe.
	longestSync atomic.Int64

	mu      sync.Mutex
	monitor peer.SlownessMonitor
	// probeDue is when the current or next probe is due. probeBegan is zero unless it is waiting for the replica loop.
	probeDue, probeBegan time.Time

	// yielding is the verdict that the replicas last received. Only Run uses it.
	yielding peer.SlownessVerdict
}

// Run probes the node until ctx ends.
func (w *Watchdog) Run(ctx context.Context) error {
	// A move of etcd's leadership can take seconds, and must not delay the probes. The channel is unbuffered so that none is outdated.
	slow := make(chan []string)
	var mover sync.WaitGroup
	defer mover.Wait()
	defer close(slow)
	mover.Go(func() {
		for successors := range slow {
			w.YieldControlPlane(ctx, successors)
		}
	})
	for used := cpuTime(); ; {
		wait, err := w.probe(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		before := used
		used = cpuTime()
		longestSync := max(time.Duration(w.longestSync.Swap(0)), w.Local.Host.SyncAge())
		verdict := w.judge(peer.SlownessProbe{Wait: wait, CPU: used - before, Sync: longestSync})
		if len(verdict.Successors) > 0 {
			select {
			case slow <- verdict.Successors:
			default:
			}
		}
	}
}

// NoteSync records the duration of one of the store's syncs. Only one goroutine may call it.
func (w *Watchdog) NoteSync(took time.Duration) {
	if int64(took) > w.longestSync.Load() {
		w.longestSync.Store(int64(took))
	}
}

// probe waits until the next probe is due, and then for an iteration of the replica loop. It returns how late that came.
func (w *Watchdog) probe(ctx context.Context) (time.Duration, error) {
	due := time.Now().Add(clock.Until(peer.SlownessProbeInterval))
	w.setProbe(due, time.Time{})
	if err := loop.Sleep(ctx, time.Until(due)); err != nil {
		return 0, err
	}
	w.setProbe(due, time.Now())
	err := w.Local.Host.Alive(ctx)
	return time.Since(due), err
}

func (w *Watchdog) setProbe(due, began time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.probeDue, w.probeBegan = due, began
}

// judge records a probe, and starts or ends the handover. It returns the verdict on the node's speed.
func (w *Watchdog) judge(p peer.SlownessProbe) peer.SlownessVerdict {
	peers, now := w.candidates(), time.Now()
	// Listing the replicas is too expensive for every probe of an idle node, and matters only once the node is slow.
	leads := peer.MuchSlower(max(p.Wait, p.Sync), 0) && w.leads()
	w.mu.Lock()
	verdict := w.monitor.Observe(now, p, leads, peers)
	delay, demoted := w.monitor.Sustained(), w.monitor.Report(now, 0).Demoted
	w.mu.Unlock()
	if len(verdict.Successors) > 0 || w.Local.Clock.MayFire() {
		w.yield(verdict, "this node is much slower than its peers", "delay", delay.Round(time.Millisecond))
	} else {
		w.yield(w.toAny(peers), "this node's clock is not trusted")
	}
	w.Alarms.Set("node-slow", demoted, "the node's disk or CPU has been much slower than those of its peers, so it receives no leaderships")
	return verdict
}

func (w *Watchdog) leads() bool {
	return slices.ContainsFunc(w.Local.Host.Status(), func(s replica.Status) bool { return s.Leader })
}

// candidates returns the peers that could fire jobs.
func (w *Watchdog) candidates() (peers []peer.SlownessPeer) {
	for _, p := range w.Peers.HomeStatus() {
		if !p.Suspect && p.Clock.OK && !w.StalledDisks.Has(p.Store) {
			peers = append(peers, peer.SlownessPeer{Store: p.Store, SlownessReport: reportOf(p), RoundTrip: p.Clock.RoundTrip})
		}
	}
	return peers
}

func reportOf(p peer.PeerStatus) peer.SlownessReport {
	return peer.SlownessReport{Delay: p.Delay, Demoted: p.Demoted}
}

// toAny returns the verdict for a node that cannot fire jobs, but still replicates at full speed.
func (w *Watchdog) toAny(peers []peer.SlownessPeer) (v peer.SlownessVerdict) {
	for _, p := range peers {
		v.Successors = append(v.Successors, p.Store)
	}
	v.Quorum = append(slices.Clone(v.Successors), w.Local.Store)
	return v
}

// yield passes a verdict to the replicas if it has changed, and logs the start of a handover.
func (w *Watchdog) yield(v peer.SlownessVerdict, reason string, details ...any) {
	if slices.Equal(v.Successors, w.yielding.Successors) && slices.Equal(v.Quorum, w.yielding.Quorum) {
		return
	}
	begins := len(w.yielding.Successors) == 0 && len(v.Successors) > 0 && w.leads()
	w.yielding = v
	w.Local.Host.Yield(v.Successors, v.Quorum)
	if begins {
		w.Logger.Warn("transferring leadership because "+reason, append(details, "to", v.Successors)...)
	}
}

// health returns the part of a heartbeat that describes this node's speed.
func (w *Watchdog) health() peer.Health {
	h, now := peer.Health{SyncAge: w.Local.Host.SyncAge()}, time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.probeDue.IsZero() {
		return h
	}
	if !w.probeBegan.IsZero() {
		h.TurnAge = now.Sub(w.probeBegan)
	}
	report := w.monitor.Report(now, max(now.Sub(w.probeDue), h.SyncAge))
	h.Delay, h.Demoted = report.Delay, report.Demoted
	return h
}

// Delay returns how long this node has made its work wait for most of the last seconds.
func (w *Watchdog) Delay() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.monitor.Sustained()
}

// CheckMayLead returns an error if balancing should give no leaderships to a store, which may be this node's.
func (w *Watchdog) CheckMayLead(store string) error {
	if w.StalledDisks.Has(store) {
		return fmt.Errorf("the disk of store %s stalls", store)
	}
	own := w.health()
	target := peer.SlownessReport{Delay: own.Delay, Demoted: own.Demoted}
	cluster := []peer.SlownessReport{target}
	for _, p := range w.Peers.HomeStatus() {
		isUnusable := p.Suspect || p.Clock.Known && !p.Clock.OK
		switch {
		case p.Store == store && isUnusable:
			return fmt.Errorf("store %s is suspected to be down or does not trust its clock", store)
		case p.Store == store:
			target = reportOf(p)
		case !isUnusable:
			cluster = append(cluster, reportOf(p))
		}
	}
	if !target.MayLead(cluster) {
		return fmt.Errorf("store %s is much slower than its peers", store)
	}
	return nil
}
