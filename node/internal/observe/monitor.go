package observe

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
)

// controlEvery is how often the control plane is checked.
const controlEvery = 10 * time.Second

// Monitor periodically checks the conditions that no other part reports, and raises or clears their alarms.
type Monitor struct {
	Local     *hosted.Shards
	Plane     control.Plane
	Peers     *cluster.Peers
	Placement *cluster.Placement
	Expander  *expand.Expander
	Alarms    *alarm.Board
	// DataDir is empty for a node in memory.
	DataDir        string
	ClockStepLimit time.Duration
	// Clustered is false for a single node, and ConfiguredPeers counts the nodes in --peers.
	Clustered       bool
	ConfiguredPeers int
	Logger          *slog.Logger
}

const (
	// alarmsEvery is how often the conditions are looked at that nothing reports by itself.
	alarmsEvery = time.Second
	// silentAlarm is for how long nothing must have been heard of a node.
	silentAlarm = 10 * time.Second
	// lagAlarm is how many entries a replica must lack, lagFor for how many looks in a row.
	lagAlarm = 10_000
	lagFor   = 10
	// diskFreeBytes and diskFreePart: less free space than either is an alarm. A full disk ends the process.
	diskFreeBytes = 1 << 30
	diskFreePart  = 0.05
	// expanderAlarm is for how long a cron job must wait for its next instants, and how long one that cannot be evaluated is
	// remembered.
	expanderAlarm = 30 * time.Second
)

// Run raises and ends the alarms about disk, peers and replicas until ctx ends.
func (mo *Monitor) Run(ctx context.Context) error {
	var lag lagWatch
	var expander expanderWatch
	for loop.NextTick(ctx, alarmsEvery) {
		if mo.DataDir != "" {
			mo.watchDisk()
		}
		stuck := expander.check(mo.Expander.Stats(), time.Now())
		mo.Alarms.Set("expander", stuck != "", stuck)
		if !mo.Clustered {
			continue
		}
		mo.watchPeers()
		mo.watchVoters()
		progress, err := mo.Local.Host.Progress(ctx)
		if err != nil {
			continue // the node stops
		}
		behind := lag.check(mo.Local.Host.Status(), progress, func(s replica.Status, id uint64) string {
			return mo.Peers.Name(mo.Placement.ReplicaStores(s)[id])
		})
		mo.Alarms.Set("store-lag", len(behind) > 0, "replicas are far behind their leaders: "+alarm.Join(behind))
	}
	return nil
}

// watchDisk looks at the free space of the data directory's file system.
func (mo *Monitor) watchDisk() {
	free, total, err := datadir.Space(mo.DataDir)
	if err != nil {
		mo.Logger.Debug("free space not read", "error", err)
		return
	}
	mo.Alarms.Set("disk", diskNearlyFull(free, total), fmt.Sprintf("%d MiB of %d MiB are free where %s is", free>>20, total>>20, mo.DataDir))
}

// expanderWatch remembers when cron jobs last failed to be evaluated.
type expanderWatch struct {
	failed   uint64
	failedAt time.Time
}

// check says what is wrong with the expander, if anything is: jobs that have used up what they know of their instants wait, and
// fire late, or cannot be evaluated, and do not fire.
func (w *expanderWatch) check(s expand.Stats, now time.Time) string {
	if s.Failed > w.failed {
		w.failed, w.failedAt = s.Failed, now
	}
	switch {
	case s.Oldest >= expanderAlarm:
		return fmt.Sprintf("%d cron jobs wait for their next instants, the first for %v", s.Waiting, s.Oldest.Round(time.Second))
	case !w.failedAt.IsZero() && now.Sub(w.failedAt) < expanderAlarm:
		return "cron jobs cannot be evaluated, and do not fire: the log names one"
	}
	return ""
}

// diskNearlyFull says whether so many free bytes of all are too few. Where nothing is known, total is 0.
func diskNearlyFull(free, total uint64) bool {
	return total > 0 && (free < diskFreeBytes || float64(free) < diskFreePart*float64(total))
}

// watchPeers looks for nodes that are silent and clocks that are far from this one's.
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
	mo.Alarms.Set("node-silent", len(silent) > 0, "nothing is heard of "+alarm.Join(silent))
	mo.Alarms.Set("clock-offset", len(off) > 0, fmt.Sprintf("clocks differ from this node's by more than %v: %s", limit, alarm.Join(off)))
}

// watchVoters looks for shards led here that the loss of one node more would stop.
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
		lasting := func(ids []uint64) (voters int) {
			for _, id := range ids {
				if !gone[stores[id]] {
					voters++
				}
			}
			return voters
		}
		if lasting(s.Conf.Voters) < control.MaxReplicas || len(s.Conf.Outgoing) > 0 && lasting(s.Conf.Outgoing) < control.MaxReplicas {
			few = append(few, fmt.Sprint(s.Shard))
		}
	}
	// A cluster of one node that was told of no others is as it should be.
	wantsThree := len(gone) > 1 || mo.ConfiguredPeers > 1
	mo.Alarms.Set("two-voters", wantsThree && len(few) > 0,
		"fewer than three voters: the loss of one node more may stop shard "+alarm.Join(few))
}

// lagWatch counts for how many looks replicas have been far behind.
type lagWatch struct {
	checks map[laggard]int
}

type laggard struct {
	shard uint32
	id    uint64
}

// check takes in how far replicas are and describes those that have been far behind for long.
func (w *lagWatch) check(
	all []replica.Status, progress map[uint32][]replica.Progress, name func(replica.Status, uint64) string,
) (behind []string) {
	checks := map[laggard]int{}
	for _, s := range all {
		for _, p := range progress[s.Shard] {
			if p.Lag < lagAlarm {
				continue
			}
			who := laggard{s.Shard, p.ReplicaID}
			checks[who] = w.checks[who] + 1
			if checks[who] >= lagFor {
				behind = append(behind, fmt.Sprintf("%s lacks %d entries of shard %d", name(s, p.ReplicaID), p.Lag, s.Shard))
			}
		}
	}
	w.checks = checks
	return behind
}

// WatchControlPlane compares the map this node works with to the control plane's, and says when that is missing or another.
func (mo *Monitor) WatchControlPlane(ctx context.Context) error {
	for {
		mo.checkControlPlane(ctx)
		if loop.Sleep(ctx, controlEvery) != nil {
			return nil
		}
	}
}

// checkControlPlane asks for the map, which takes a majority, and for what the control plane says of itself: one whose disk is
// full answers and renews leases, and takes no other change.
func (mo *Monitor) checkControlPlane(ctx context.Context) {
	m, err := mo.Plane.Map(ctx)
	lost := errors.Is(err, control.ErrNoMap)
	var problems []string
	if err != nil && !lost {
		problems = []string{err.Error()}
	} else {
		problems = mo.Plane.Health(ctx).Alarms
	}
	if ctx.Err() != nil {
		return
	}
	mo.Alarms.Set("control-plane", len(problems) > 0, alarm.Join(problems))
	switch {
	case lost:
		mo.Alarms.Set("slot-map", true, "the control plane has lost the slot map; the node goes on with its own copy")
	case err == nil:
		now, err := hosted.NewSlotMap(m)
		differs := err != nil || !now.Equal(mo.Local.Slots)
		mo.Alarms.Set("slot-map", differs, "the control plane's slot map is not the one this node works with")
	}
}
