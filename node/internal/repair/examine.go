package repair

import (
	"context"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/placement"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const replicasMoving = "the shard's replicas are being moved; try again when that has finished"

// examination is what a verification and a diagnosis found in one shard.
type examination struct {
	report backend.ShardVerification
	// obstacles are the reasons why nothing may be done now.
	obstacles []string
	// isRebuilding means that the shard has two replicas, and the controller has yet to add the third.
	isRebuilding bool
	// isUnsettled means that the verification missed a replica, which may be starting or moving.
	isUnsettled bool
	// isDisputed means that the replicas differ, and it is unknown which is right.
	isDisputed bool
	// rebuild is set if one replica differs from the others and can be removed.
	rebuild *rebuild
	// agreeing are the results of the replicas that count as right. diagnosis is that of the one on the store source, if they violate
	// invariants.
	agreeing  []backend.ReplicaVerification
	source    string
	diagnosis *storagev1.Diagnosis
}

// rebuild is the removal of the replica on a node.
type rebuild struct {
	node      string
	isStandby bool
	next      control.Shard
	basis     control.Basis
}

// examine verifies shards, and diagnoses those that need it.
func (r *Repairer) examine(ctx context.Context, shards []uint32) ([]*examination, error) {
	// The placement is read first, and a removal is conditional on it. So the replica that is removed is the one that was verified.
	view, err := r.Plane.Placement(ctx)
	if err != nil {
		return nil, planeError(err, false)
	}
	reports, err := r.Verifier.VerifyShards(ctx, shards)
	if err != nil {
		return nil, err
	}
	found := make([]*examination, len(reports))
	for i, report := range reports {
		found[i] = judge(view, report)
		if found[i].source != "" {
			r.diagnose(ctx, found[i])
		}
	}
	return found, ctx.Err()
}

func (r *Repairer) diagnose(ctx context.Context, e *examination) {
	d, err := r.Diagnose(ctx, e.source, e.report.Shard)
	if err != nil {
		e.obstruct("the replica on %s could not be diagnosed: %v", e.agreeing[0].Node, err)
		return
	}
	e.diagnosis = d
}

func (e *examination) obstruct(format string, args ...any) {
	e.obstacles = append(e.obstacles, fmt.Sprintf(format, args...))
}

// judge decides from a verification which replicas are right, whether one must be rebuilt, and which one to diagnose. Only the
// voters decide what is right.
func judge(view control.View, report backend.ShardVerification) *examination {
	e := &examination{report: report}
	shard, _ := view.Shard(report.Shard)
	var voters, standbys []backend.ReplicaVerification
	for _, r := range report.Replicas {
		if storeOf(view, shard.Standbys, r.Node) != "" {
			standbys = append(standbys, r)
		} else {
			voters = append(voters, r)
		}
	}
	if e.isRebuilding = len(shard.Replicas) == 2 || len(view.Actual[shard.ID].Voters) == 2; e.isRebuilding {
		e.obstruct("the shard has only two replicas; the cluster adds the third when a node is available for it")
		return e
	}
	// The verifier learns of new replicas later than the control plane, so it may not have checked one that was just rebuilt.
	if report.Result == backend.VerifyOK && len(voters) >= len(shard.Replicas) {
		return e
	}
	if shard.Frozen {
		e.obstruct("the shard is being split; end that with `carillon cluster split %d --cancel`", shard.ID)
		return e
	}
	isMissing := func(r backend.ReplicaVerification) bool { return !r.Done }
	if e.isUnsettled = len(voters) == 0 || slices.ContainsFunc(voters, isMissing); e.isUnsettled {
		e.obstruct("every replica must be running and verified before the shard is repaired")
		return e
	}
	if e.isUnsettled = len(voters) != len(shard.Replicas); e.isUnsettled {
		e.obstruct(replicasMoving)
		return e
	}
	groups := groupByContent(voters)
	switch {
	case len(groups) == 1:
		if e.judgeStandbys(view, groups[0][0], standbys); e.isDisputed {
			return e
		}
	case len(groups) > 2 || len(groups[0]) != 2 || len(groups[1]) != 1:
		e.isDisputed = true
		e.obstruct("no two of three replicas agree, so it is unknown which is right; restore a backup into new directories, or " +
			"stop all nodes, copy their directories, and run `carillon cluster rescue` on one")
		return e
	case groups[1][0].ViolationCount < groups[0][0].ViolationCount:
		e.isDisputed = true
		e.obstruct("the replica on %s differs from the other two but has fewer violations, so it may be the best copy; "+
			"restore a backup into new directories, or stop all nodes, copy their directories, and run `carillon cluster rescue` on that one",
			groups[1][0].Node)
		return e
	default:
		e.planRebuild(view, groups[1][0].Node, false)
	}
	if e.agreeing = groups[0]; e.agreeing[0].ViolationCount > 0 {
		if e.source = storeOf(view, shard.Replicas, e.agreeing[0].Node); e.source == "" {
			e.obstruct(replicasMoving)
		}
	}
	return e
}

// judgeStandbys plans to rebuild the first standby that differs from the voters, whose common result is agreed.
func (e *examination) judgeStandbys(view control.View, agreed backend.ReplicaVerification, standbys []backend.ReplicaVerification) {
	differing := slices.DeleteFunc(standbys, func(r backend.ReplicaVerification) bool { return !r.Done || sameContent(r, agreed) })
	for _, r := range differing {
		if r.ViolationCount < agreed.ViolationCount {
			e.isDisputed = true
			e.obstruct("the standby on %s differs from the voters but has fewer violations, so it may be the best copy; "+
				"restore a backup, or stop that node and repair again", r.Node)
			return
		}
	}
	if len(differing) > 0 {
		e.planRebuild(view, differing[0].Node, true)
	}
}

func (e *examination) planRebuild(view control.View, node string, isStandby bool) {
	shard, _ := view.Shard(e.report.Shard)
	next, err := placement.WithoutReplica(view, shard.ID, storeOf(view, slices.Concat(shard.Replicas, shard.Standbys), node))
	if err != nil {
		e.obstruct("the replica on %s differs from %s, but cannot be rebuilt now: %v", node, comparedWith(isStandby), err)
		return
	}
	e.rebuild = &rebuild{node: node, isStandby: isStandby, next: next, basis: view.BasisOf(next)}
}

func sameContent(a, b backend.ReplicaVerification) bool {
	return a.Index == b.Index && a.Chain == b.Chain && a.Digest == b.Digest && a.Rows == b.Rows
}

// groupByContent groups the replicas that have the same rows and history, largest group first.
func groupByContent(replicas []backend.ReplicaVerification) (groups [][]backend.ReplicaVerification) {
	for _, r := range replicas {
		i := slices.IndexFunc(groups, func(g []backend.ReplicaVerification) bool { return sameContent(g[0], r) })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], r)
	}
	slices.SortStableFunc(groups, func(a, b []backend.ReplicaVerification) int { return len(b) - len(a) })
	return groups
}

// storeOf returns the store of a node's replica among replicas, or "". A store without a name goes by its UUID.
func storeOf(view control.View, replicas []control.Replica, node string) string {
	for _, s := range view.Stores {
		if (s.Name == node || s.UUID == node) && slices.ContainsFunc(replicas, func(r control.Replica) bool { return r.Store == s.UUID }) {
			return s.UUID
		}
	}
	return ""
}
