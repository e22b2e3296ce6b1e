package observe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// controlEvery is how often the control plane is checked.
	controlEvery = 10 * time.Second
	// controlRecheck is the pause before a failed check is repeated. It outlasts a node's switch from its own etcd member to the others.
	controlRecheck = 2 * time.Second
	// mapLagChecks is how many checks may find a split unpublished without an alarm. It allows for a change of the controller.
	mapLagChecks = 6
)

// Monitor periodically checks the conditions that no other part reports, and raises or clears their alarms. Package node runs
// Run and WatchControlPlane, each on its own goroutine.
type Monitor struct {
	Local          *hosted.Shards
	Plane          control.Plane
	Peers          *cluster.Peers
	Placement      *cluster.Placement
	Expander       *expand.Expander
	Alarms         *alarm.Board
	ClockStepLimit time.Duration
	// Clustered is false for a single node, and ConfiguredPeers counts the nodes in --peers.
	Clustered       bool
	ConfiguredPeers int
	// Isolated reports whether the node is cut off from its cluster.
	Isolated func() bool
	// ControlMembers returns the control plane's members, or nil if this node is not one of them.
	ControlMembers func() []control.Member

	// maps is used only by WatchControlPlane.
	maps mapWatch
}

const (
	// alarmsEvery is how often Run checks its conditions.
	alarmsEvery = time.Second
	// silentAlarm is how long a peer's heartbeats must be missing to raise an alarm.
	silentAlarm = 10 * time.Second
	// A replica raises an alarm when it is at least lagAlarm entries behind in lagChecks consecutive checks.
	lagAlarm  = 10_000
	lagChecks = 10
	// expanderAlarm is how long a cron job must wait for its next run times to raise an alarm. It is also how long the alarm lasts
	// after a failed evaluation.
	expanderAlarm = 30 * time.Second
)

// Run raises and clears the alarms about the expander, sequences, peers and replicas until ctx ends.
func (mo *Monitor) Run(ctx context.Context) error {
	var lag lagWatch
	var expander expanderWatch
	for loop.NextTick(ctx, alarmsEvery) {
		stuck := expander.check(mo.Expander.Stats(), time.Now())
		mo.Alarms.Set("expander", stuck != "", stuck)
		mo.watchSequences()
		if !mo.Clustered {
			continue
		}
		mo.watchPeers()
		mo.watchVoters()
		mo.watchZones()
		progress, err := mo.Local.Host.Progress(ctx)
		if err != nil {
			continue // the node is stopping
		}
		dropStandbys(progress, mo.Placement, mo.Peers)
		behind := lag.check(mo.Local.Host.Status(), progress, func(s replica.Status, id uint64) string {
			return mo.Peers.Name(mo.Placement.ReplicaStores(s)[id])
		})
		mo.Alarms.Set("store-lag", len(behind) > 0, "replicas are far behind their leaders: "+alarm.Join(behind))
	}
	return nil
}

// dropStandbys removes the standbys from progress. They have their own alarm and metrics.
func dropStandbys(progress map[uint32][]replica.Progress, placement *cluster.Placement, peers *cluster.Peers) {
	for shard, all := range progress {
		progress[shard] = slices.DeleteFunc(all, func(p replica.Progress) bool {
			return p.Learner && peers.IsOutsideHome(placement.Stores(shard)[p.ReplicaID])
		})
	}
}

// expanderWatch remembers when cron jobs last failed to be evaluated.
type expanderWatch struct {
	failed   uint64
	failedAt time.Time
}

// check describes the expander's problem, or returns "" if it has none. Jobs that have used up their precomputed run times
// fire late while they wait for more, and jobs that cannot be evaluated do not fire at all.
func (w *expanderWatch) check(s expand.Stats, now time.Time) string {
	if s.Failed > w.failed {
		w.failed, w.failedAt = s.Failed, now
	}
	switch {
	case s.Oldest >= expanderAlarm:
		return fmt.Sprintf("%d cron jobs are waiting for their next run times to be computed, the oldest for %v", s.Waiting, s.Oldest.Round(time.Second))
	case !w.failedAt.IsZero() && now.Sub(w.failedAt) < expanderAlarm:
		return "cron jobs cannot be evaluated and will not fire; see the log for an example"
	}
	return ""
}

// watchPeers checks for unreachable nodes, cut links, and clocks that differ too much from this node's.
func (mo *Monitor) watchPeers() {
	limit := mo.ClockStepLimit / 2
	var silent, off []string
	for _, p := range mo.Peers.Status() {
		name := mo.Peers.Name(p.Store)
		switch offset := p.Clock.ClockOffset; {
		case p.SilentFor >= silentAlarm:
			silent = append(silent, fmt.Sprintf("%s for %v", name, p.SilentFor.Round(time.Second)))
		case p.Clock.Known && offset.Abs() > limit:
			off = append(off, fmt.Sprintf("%s by %v", name, offset))
		}
	}
	mo.Alarms.Set("node-silent", len(silent) > 0, "no heartbeat from "+alarm.Join(silent))
	relayed := mo.Peers.Relayed()
	mo.Alarms.Set("link-cut", len(relayed) > 0, "a direct link is cut; do not stop its relay: this node reaches "+alarm.Join(relayed))
	mo.Alarms.Set("isolated", mo.Isolated(), "this node cannot reach a majority, and its status shows only its side; the others may still be serving")
	mo.Alarms.Set("clock-offset", len(off) > 0, fmt.Sprintf("clocks differ from this node's by more than %v: %s", limit, alarm.Join(off)))
}

// watchVoters checks for shards led by this node that would stop if one more node failed.
func (mo *Monitor) watchVoters() {
	gone := map[string]bool{}
	for _, s := range mo.Peers.Records() {
		gone[s.UUID] = s.State == control.StoreGone
	}
	var few []string
	for _, s := range mo.Local.Host.Status() {
		if !s.Established {
			continue
		}
		stores := mo.Placement.ReplicaStores(s)
		remaining := func(ids []uint64) (voters int) {
			for _, id := range ids {
				if !gone[stores[id]] {
					voters++
				}
			}
			return voters
		}
		if remaining(s.Conf.Voters) < control.MaxReplicas || len(s.Conf.Outgoing) > 0 && remaining(s.Conf.Outgoing) < control.MaxReplicas {
			few = append(few, fmt.Sprint(s.Shard))
		}
	}
	// A cluster that has only one node, and was configured with no others, is not expected to have three voters.
	wantsThree := len(gone) > 1 || mo.ConfiguredPeers > 1
	mo.Alarms.Set("two-voters", wantsThree && len(few) > 0,
		"fewer than three voters: losing one more node may stop shard "+alarm.Join(few))
}

// lagWatch counts the consecutive checks in which each replica was far behind.
type lagWatch struct {
	checks map[replicaKey]int
}

type replicaKey struct {
	shard uint32
	id    uint64
}

// check records the progress of the replicas, and describes those that have been far behind for lagChecks checks.
func (w *lagWatch) check(
	all []replica.Status, progress map[uint32][]replica.Progress, name func(replica.Status, uint64) string,
) (behind []string) {
	checks := map[replicaKey]int{}
	for _, s := range all {
		for _, p := range progress[s.Shard] {
			if p.Lag < lagAlarm {
				continue
			}
			key := replicaKey{s.Shard, p.ReplicaID}
			checks[key] = w.checks[key] + 1
			if checks[key] >= lagChecks {
				behind = append(behind, fmt.Sprintf("%s is %d entries behind in shard %d", name(s, p.ReplicaID), p.Lag, s.Shard))
			}
		}
	}
	w.checks = checks
	return behind
}

// WatchControlPlane raises alarms while the control plane is unhealthy, or its slot map is missing or differs from this
// node's. It runs until ctx ends.
func (mo *Monitor) WatchControlPlane(ctx context.Context) error {
	for {
		mo.checkControlPlane(ctx)
		if loop.Sleep(ctx, controlEvery) != nil {
			return nil
		}
	}
}

// probeControlPlane reads the slot map, which requires a quorum, and also the control plane's own alarms. A control plane
// whose disk is full still serves reads and renews leases, but rejects all other changes.
func (mo *Monitor) probeControlPlane(ctx context.Context) (m *control.Map, problems []string, err error) {
	m, err = mo.Plane.Map(ctx)
	if err != nil && !errors.Is(err, control.ErrNoMap) {
		return nil, []string{err.Error()}, err
	}
	return m, mo.Plane.Health(ctx).Alarms, err
}

// checkControlPlane reports a problem only if a second probe fails too, because requests fail briefly whenever a vote moves.
func (mo *Monitor) checkControlPlane(ctx context.Context) {
	m, problems, err := mo.probeControlPlane(ctx)
	if len(problems) > 0 && loop.Sleep(ctx, controlRecheck) == nil {
		m, problems, err = mo.probeControlPlane(ctx)
	}
	if ctx.Err() != nil {
		return
	}
	mo.Alarms.Set("control-plane", len(problems) > 0, alarm.Join(problems))
	switch {
	case errors.Is(err, control.ErrNoMap):
		mo.Alarms.Set("slot-map", true, "the control plane has lost the slot map; the node continues with its own copy")
	case err == nil:
		problem := mo.maps.check(m, mo.Local.Map.Current())
		mo.Alarms.Set("slot-map", problem != "", problem)
	}
}

// mapWatch counts the checks that have found one version of the control plane's map behind this node's.
type mapWatch struct {
	version uint64
	checks  int
}

// check returns what is wrong with the control plane's map, or "".
func (w *mapWatch) check(stored *control.Map, local *shard.Map) string {
	if m, err := stored.ShardMap(); err != nil || !sameAncestry(m, local) {
		return "the control plane's slot map differs from the one this node uses"
	}
	if stored.Version != w.version {
		*w = mapWatch{version: stored.Version}
	}
	if stored.Version < local.Version() {
		w.checks++
	}
	if w.checks <= mapLagChecks {
		return ""
	}
	return fmt.Sprintf("the control plane's slot map lacks a split: it has version %d, and this node uses version %d", stored.Version, local.Version())
}

// sameAncestry reports whether one map equals the other or follows from it. Either may be ahead while a split is being published.
func sameAncestry(a, b *shard.Map) bool {
	common := min(len(a.Splits()), len(b.Splits()))
	return a.First().Equal(b.First()) && slices.Equal(a.Splits()[:common], b.Splits()[:common])
}
