package observe

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/node/internal/admission"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
)

// Readiness decides whether the node should receive requests.
type Readiness struct {
	Local     *hosted.Shards
	Leaders   *cluster.Leaders
	Admission *admission.Controller
	// Forming reports whether the shards of a new cluster are still being raised to the newest level.
	Forming func() bool
	// ReachesLeader reports whether this node can pass calls to a shard's leader.
	ReachesLeader func(shard uint32) bool
	// Isolated reports whether the node is cut off from its cluster.
	Isolated func() bool
	// DiskStalled is cluster.StalledDisks.PrefersPeers.
	DiskStalled func() bool
	// CatchingUp is cluster.CatchUp.Pending.
	CatchingUp func() (reasons []string, serving bool)
}

// Reasons returns the reasons why this node is not ready, or nil if it is.
func (r *Readiness) Reasons() []string {
	var reasons []string
	if missing, all := r.Leaders.Missing(); missing > 0 {
		reasons = append(reasons, fmt.Sprintf("%d of %d shards have no established leader", missing, all))
	} else if r.Isolated() { // It remembers the leaders of other nodes for some seconds.
		reasons = append(reasons, "this node cannot reach a majority of the cluster")
	} else {
		pending, _ := r.CatchingUp()
		reasons = append(pending, r.startReasons()...)
	}
	if err := r.Local.Dispatcher.Ready(); err != nil {
		reasons = append(reasons, err.Error())
	}
	return append(reasons, r.machineReasons()...)
}

// AnyShardReasons returns the reasons why this node can serve no shard at all. It ignores the trouble of single shards, which is the
// same on every node and would make a load balancer drop them all.
func (r *Readiness) AnyShardReasons() []string {
	if !slices.ContainsFunc(r.Local.Map.Shards(), r.ReachesLeader) {
		return []string{"this node reaches no shard's leader"}
	}
	if pending, serving := r.CatchingUp(); !serving {
		return pending
	}
	return append(r.startReasons(), r.machineReasons()...)
}

func (r *Readiness) startReasons() []string {
	switch {
	case r.Admission.Starting():
		return []string{"the tenants' quota usage is not known yet"}
	case r.Forming() && len(r.Local.Host.Status()) > 0:
		return []string{"the shards of the new cluster are still being initialized"}
	}
	return nil
}

func (r *Readiness) machineReasons() (reasons []string) {
	if !r.Local.Clock.MayFire() {
		reasons = append(reasons, "the clock is not trusted: "+r.Local.Clock.State().String())
	}
	if r.DiskStalled() {
		reasons = append(reasons, "this node's disk stalls; use another node")
	}
	return reasons
}

// Err returns the Reasons as one error, or nil if the node is ready.
func (r *Readiness) Err() error {
	if reasons := r.Reasons(); len(reasons) > 0 {
		return errors.New(strings.Join(reasons, "; "))
	}
	return nil
}
