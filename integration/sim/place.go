package sim

import (
	"context"
	"errors"
	"maps"
	"reflect"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/placement"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
)

// placementState is a node's view of where replicas should be, and the reports that it still has to send.
type placementState struct {
	version uint64
	wanted  map[uint32]control.Shard
	actual  map[uint32]control.Actual
	// told is the last generation passed to each replica, and going marks the replicas that are being removed.
	told  map[uint32]uint64
	going map[uint32]bool
	// detached marks the parents that a standby keeps until their descendants have rows.
	detached map[uint32]bool
	// untold holds the memberships that groups led by this node have reached but that the control plane has not been sent yet.
	untold map[uint32]control.Actual
}

func newPlacement() placementState {
	return placementState{
		wanted: map[uint32]control.Shard{}, actual: map[uint32]control.Actual{}, told: map[uint32]uint64{},
		going: map[uint32]bool{}, detached: map[uint32]bool{}, untold: map[uint32]control.Actual{},
	}
}

func sameView(a, b control.View) bool { return reflect.DeepEqual(a, b) }

// learn applies a version of the control plane's state.
func (n *node) learn(version uint64, view control.View) {
	n.placement.version = version
	heard := func(hear func()) func() {
		return func() {
			if n.placement.version == version { // otherwise a later version has superseded it
				hear()
				n.reconcile()
			}
		}
	}
	first := heard(func() {
		for _, s := range view.Wanted {
			n.placement.wanted[s.ID] = s
		}
	})
	second := heard(func() { maps.Copy(n.placement.actual, view.Actual) })
	// Desired and actual placement come from separate watches, so either may arrive first.
	if n.c.chance(2) {
		first, second = second, first
	}
	first()
	if n.c.chance(10) {
		n.after(n.c.between(millisecond, 500*millisecond), second)
		return
	}
	second()
}

// reconcile adds and removes local replicas to match the desired placement, as a real node does.
func (n *node) reconcile() {
	for _, shard := range n.c.everyShard {
		if want, ok := n.placement.wanted[shard]; ok && !n.placement.going[shard] && n.up() {
			n.reconcileShard(want)
		}
	}
	n.poke()
}

func (n *node) reconcileShard(want control.Shard) {
	at, _ := n.core.Inspect(want.ID)
	duty := placement.DutyOf(want, n.placement.actual[want.ID], n.store, at.ReplicaID, at.Gen)
	if duty.Remove {
		n.remove(want.ID, at.ReplicaID)
		return
	}
	if duty.Add != 0 && (!split.MayCreate(n.shards.Current(), want.ID, n.hasAttached) || !n.add(want, duty.Add)) {
		return
	}
	if duty.Stands && n.placement.told[want.ID] < want.Gen {
		w := replica.Wanted{Gen: want.Gen, Replicas: placed(want.Replicas), Standbys: placed(want.Standbys)}
		if n.c.cfg.Faults.StandbysVote {
			w.Replicas = placed(members(want))
		}
		n.core.Want(want.ID, w)
		n.placement.told[want.ID] = want.Gen
	}
}

func placed(replicas []control.Replica) (all []replica.Placed) {
	for _, r := range replicas {
		all = append(all, replica.Placed{ID: r.RID, Store: r.Store})
	}
	return all
}

// hasAttached is has, except for a parent that is detached.
func (n *node) hasAttached(shard uint32) bool { return n.has(shard) && !n.placement.detached[shard] }

// has reports whether the node has a replica of a shard, or is still removing one.
func (n *node) has(shard uint32) bool {
	_, ok := n.core.Inspect(shard)
	return ok || n.placement.going[shard]
}

func (n *node) remove(shard uint32, id uint64) {
	n.c.count(ReplicaRemoved)
	n.c.logf("%s removes replica %d of shard %d", n, id, shard)
	n.placement.going[shard] = true
	delete(n.placement.told, shard)
	n.stepDown(shard)
	life := n.life
	n.core.Remove(shard, func(err error) {
		if err != nil || n.life != life {
			return
		}
		n.c.checks.gone(n.c, shard, id, n.store)
		delete(n.placement.going, shard)
		n.after(millisecond, n.reconcile)
	})
}

// add creates an empty replica for the group's leader to fill. It returns false if that is not possible now.
func (n *node) add(want control.Shard, id uint64) bool {
	n.c.checks.created(n.c, want.ID, id, n.store)
	err := n.core.CreateLearner(want.ID, id, want.Gen)
	switch {
	case errors.Is(err, errDisk):
		n.stopped(err)
		return false
	case errors.Is(err, replica.ErrReplicaStands):
	case errors.Is(err, replica.ErrReplicaGone):
		return false // the desired placement has changed in the meantime
	case err != nil:
		n.c.fail("%s: %w", n, err)
		return false
	default:
		n.c.count(ReplicaMade)
		n.c.logf("%s makes replica %d of shard %d", n, id, want.ID)
	}
	if n.c.chance(20) {
		n.c.count(CrashedAfterSync)
		n.crash(n.c.downtime())
		return false
	}
	state, ok, err := replica.Load(n.engine, want.ID)
	if err == nil && ok {
		err = n.core.Add(state)
	}
	if err != nil {
		n.c.fail("%s: %w", n, err)
		return false
	}
	delete(n.placement.told, want.ID)
	return ok
}

// changed handles the event that a raft group led by this node has reached its desired membership.
func (n *node) changed(e replica.Event) {
	want := n.placement.wanted[e.Shard]
	want.ID = e.Shard
	n.c.logf("%s tells that shard %d has come to generation %d under %d: %+v", n, e.Shard, e.Gen, e.Term, e.Conf)
	n.placement.untold[e.Shard] = placement.ActualOf(want, n.placement.actual[e.Shard], e.Term, e.Gen, e.Conf.Voters, e.Conf.Learners)
	delay := n.c.between(millisecond, 50*millisecond)
	if n.c.chance(5) {
		n.c.count(ToldLate)
		delay = n.c.between(second, 15*second)
	}
	n.after(delay, n.publish)
}

// publish reports the membership of the groups that this node leads to the control plane, and retries on failure.
func (n *node) publish() {
	var actuals []control.Actual
	for _, shard := range n.c.everyShard {
		if a, ok := n.placement.untold[shard]; ok {
			actuals = append(actuals, a)
		}
	}
	if len(actuals) == 0 {
		return
	}
	s := n.c.plane.reach(n)
	err := control.ErrUnavailable
	if s != nil {
		_, err = s.plane.PublishShards(context.Background(), actuals)
		n.c.plane.done(n.c)
	}
	if err != nil {
		n.after(n.c.between(200*millisecond, second), n.publish)
		return
	}
	clear(n.placement.untold)
}
