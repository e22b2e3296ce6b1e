package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// operateOn begins an operation and looks up the store of the node that it concerns.
func (op *Operator) operateOn(ctx context.Context, node string) (*operation, control.StoreRecord, error) {
	o, err := op.operate(ctx)
	if err != nil {
		return nil, control.StoreRecord{}, err
	}
	s, err := o.find("node", node)
	return o, s, err
}

// Drain marks a node as draining, transfers its leaderships, and reports what remains on it. The controller moves its replicas.
func (op *Operator) Drain(ctx context.Context, node string) (backend.NodeChange, error) {
	o, s, err := op.operateOn(ctx, node)
	if err != nil {
		return backend.NodeChange{}, err
	}
	isHome := o.view.Regions.IsHome
	canTakeOver := func(other control.StoreView) bool {
		return other.UUID != s.UUID && o.isAvailable(other.UUID) && (isHome(other.Locality) || !isHome(s.Locality))
	}
	switch {
	case s.State == control.StoreGone:
		return backend.NodeChange{}, gateway.Refuse(result.FailedPrecondition, "node", "the store of node %s is gone: there is nothing to drain", s.Name)
	case !slices.ContainsFunc(o.view.Stores, canTakeOver):
		return backend.NodeChange{}, gateway.Refuse(result.FailedPrecondition, "node", "no other node is available to take over from %s", s.Name)
	}
	if err := o.setState(ctx, s, control.StoreDraining); err != nil {
		return backend.NodeChange{}, err
	}
	shards, err := o.shards(nil, s.UUID)
	if err != nil {
		return backend.NodeChange{}, err
	}
	var moves []move
	for _, shard := range shards {
		moves = append(moves, o.plan(shard, s.UUID, ""))
	}
	o.execute(ctx, moves)
	if o, s, err = op.operateOn(ctx, s.UUID); err != nil {
		return backend.NodeChange{}, err
	}
	return o.drainProgress(s), nil
}

// drainProgress reports the progress of a drain. A drain is done when nothing is left that another node could take.
func (o *operation) drainProgress(s control.StoreRecord) backend.NodeChange {
	c := o.change(s)
	stuck := 0 // leaderships that no other node can take
	for _, shard := range o.view.Wanted {
		if o.view.Leaders[shard.ID] == s.UUID && o.successor(shard, s.UUID) == "" {
			stuck++
		}
	}
	c.Done = c.Led == stuck && c.Replicas == c.Staying
	switch {
	case !c.Done:
		c.Message = fmt.Sprintf("%d leaderships and %d replicas are still to be moved", c.Led-stuck, c.Replicas-c.Staying)
	case c.Staying > 0 && stuck > 0:
		c.Message = fmt.Sprintf("it keeps %d leaderships and %d replicas, because no other node can take them", stuck, c.Staying)
	case c.Staying > 0:
		c.Message = fmt.Sprintf("it leads no shards; %d replicas stay, because no other node can take them: "+
			"it may be restarted if the other nodes are up and no link is cut, but must not be removed", c.Staying)
	default:
		c.Message = "it leads no shards and has no replicas: it may be removed"
	}
	return c
}

// Undrain lets a draining node receive replicas and leaderships again.
func (op *Operator) Undrain(ctx context.Context, node string) (backend.NodeChange, error) {
	o, s, err := op.operateOn(ctx, node)
	if err != nil {
		return backend.NodeChange{}, err
	}
	if s.State == control.StoreGone {
		return backend.NodeChange{}, gateway.Refuse(result.FailedPrecondition, "node",
			"the store of node %s is permanently gone: start the node with an empty data directory", s.Name)
	}
	if err := o.setState(ctx, s, control.StoreUp); err != nil {
		return backend.NodeChange{}, err
	}
	s.State = control.StoreUp
	c := o.change(s)
	c.Done, c.Message = true, "it gets replicas and leaderships again"
	return c, nil
}

// ReplaceStore declares a node's store permanently lost, so that its replicas are recreated elsewhere. It refuses if the node is
// running or a shard would lose its majority.
func (op *Operator) ReplaceStore(ctx context.Context, node string) (backend.NodeChange, error) {
	o, s, err := op.operateOn(ctx, node)
	if err != nil {
		return backend.NodeChange{}, err
	}
	if s.State != control.StoreGone {
		isAlive, err := o.isAlive(ctx, s)
		switch {
		case err != nil:
			return backend.NodeChange{}, err
		case isAlive:
			return backend.NodeChange{}, gateway.Refuse(result.FailedPrecondition, "node", "node %s is still running, so its store is not lost", s.Name)
		case s.Live:
			return o.awaitingLeaseExpiry(s), nil
		}
		if err := o.checkShardMajorities(s); err != nil {
			return backend.NodeChange{}, err
		}
		if err := o.setState(ctx, s, control.StoreGone); err != nil {
			return backend.NodeChange{}, err
		}
		s.State = control.StoreGone
	}
	return o.replacementProgress(s), nil
}

// RemoveNode permanently removes a drained or dead node, including its control plane member. It refuses if a shard or the control
// plane would lose its majority. The node may be this one: a drained node has no replicas to wait for, so one call completes it.
func (op *Operator) RemoveNode(ctx context.Context, node string) (backend.NodeChange, error) {
	o, s, err := op.operateOn(ctx, node)
	if err != nil {
		return backend.NodeChange{}, err
	}
	if s.State != control.StoreGone {
		isAlive, err := o.isAlive(ctx, s)
		switch {
		case err != nil:
			return backend.NodeChange{}, err
		case isAlive && s.State != control.StoreDraining:
			return backend.NodeChange{}, gateway.Refuse(result.FailedPrecondition, "node",
				"node %s is still running: drain it first, and remove it once it has no replicas", s.Name)
		case isAlive && (o.change(s).Replicas > 0 || o.leads[s.UUID] > 0):
			return backend.NodeChange{}, gateway.Refuse(result.FailedPrecondition, "node", "node %s is still running and is not drained yet: %s", s.Name, o.drainProgress(s).Message)
		case !isAlive && s.Live:
			return o.awaitingLeaseExpiry(s), nil
		}
		if err := o.checkShardMajorities(s); err != nil {
			return backend.NodeChange{}, err
		}
		if err := o.checkControlMajority(ctx, s); err != nil {
			return backend.NodeChange{}, err
		}
		if err := o.setState(ctx, s, control.StoreGone); err != nil {
			return backend.NodeChange{}, err
		}
		s.State = control.StoreGone
	}
	c := o.replacementProgress(s)
	err = op.RemoveMember(ctx, s.UUID)
	if errors.Is(err, control.ErrBusy) || errors.Is(err, control.ErrUnavailable) {
		c.Done, c.Message = false, "its control plane member has not been removed yet: "+err.Error()
	} else if err != nil {
		return backend.NodeChange{}, err
	}
	return c, nil
}

// change returns a node's state, its numbers of leaderships and replicas, and how many of the replicas have nowhere to go.
func (o *operation) change(s control.StoreRecord) backend.NodeChange {
	c := backend.NodeChange{Node: s.Name, Store: s.UUID, State: storeState(s.State), Led: o.leads[s.UUID]}
	for _, shard := range o.view.Wanted {
		wanted, actual := hasReplica(shard.Replicas, s.UUID) || hasReplica(shard.Standbys, s.UUID), o.view.Actual[shard.ID]
		if !wanted && !hasReplica(actual.Voters, s.UUID) && !hasReplica(actual.Learners, s.UUID) {
			continue
		}
		c.Replicas++
		if wanted && !o.view.CanMove(shard, s.UUID) {
			c.Staying++
		}
	}
	return c
}

func hasReplica(replicas []control.Replica, store string) bool {
	return slices.ContainsFunc(replicas, func(r control.Replica) bool { return r.Store == store })
}

// replacementProgress reports how far the replicas of a gone store have been recreated.
func (o *operation) replacementProgress(s control.StoreRecord) backend.NodeChange {
	c := o.change(s)
	c.Done = c.Replicas == c.Staying
	switch {
	case !c.Done:
		c.Message = fmt.Sprintf("%d replicas remain to be recreated on other nodes", c.Replicas-c.Staying)
	case c.Staying > 0:
		c.Message = fmt.Sprintf("its store is gone; a voter is missing in %d of the shards until another node joins: "+
			"start one with an empty data directory", c.Staying)
	default:
		c.Message = "its store is gone and no shard has a replica on it"
	}
	return c
}

// awaitingLeaseExpiry is the response for a node that is unreachable but whose liveness lease has not expired yet.
func (o *operation) awaitingLeaseExpiry(s control.StoreRecord) backend.NodeChange {
	c := o.change(s)
	c.Message = "it was running a moment ago; waiting for its liveness lease to expire"
	return c
}

// setState records the desired state of a store, unless it is already in that state.
func (o *operation) setState(ctx context.Context, s control.StoreRecord, state control.StoreState) error {
	if s.State == state {
		return nil
	}
	if err := o.Plane.SetStoreState(ctx, nil, s.UUID, state); err != nil {
		return controlError(err)
	}
	o.Logger.Info("an operator changed the state of a store", "node", s.Name, "store", s.UUID, "state", string(state))
	return nil
}

// isAlive reports whether a store's node is sending heartbeats. For a node that is not, it blocks briefly to be sure.
func (o *operation) isAlive(ctx context.Context, s control.StoreRecord) (bool, error) {
	if s.UUID == o.Local.Store || o.Peers.Hears(ctx, s.UUID) {
		return true, nil
	}
	return false, ctx.Err()
}

// checkShardMajorities returns an error if a shard has no live majority without the store. Such a shard could not replace the
// replica, and entries that only this store has would be lost.
func (o *operation) checkShardMajorities(s control.StoreRecord) error {
	for _, shard := range o.view.Wanted {
		for _, voters := range o.configurations(shard) {
			if reason := o.whyNeeded(voters, s.UUID); reason != "" {
				return gateway.Refuse(result.FailedPrecondition, "node", "shard %d would be left without a majority: %s", shard.ID, reason)
			}
		}
	}
	return nil
}

// whyNeeded explains why the voters, given as store UUIDs, have no live majority without store. It returns "" if they have one, or
// if store is not a voter.
func (o *operation) whyNeeded(voters []string, store string) string {
	switch {
	case slices.Contains(voters, ""):
		return "this node does not know all of its voters yet; try again in a moment"
	case !slices.Contains(voters, store):
		return ""
	}
	live := 0
	var dead []string
	for _, other := range voters {
		switch {
		case other == store:
		case o.stores[other].Live:
			live++
		default:
			dead = append(dead, fmt.Sprintf("%s (store %s)", o.name(other), other))
		}
	}
	switch {
	case live >= len(voters)/2+1:
		return ""
	case len(dead) == 0:
		return fmt.Sprintf("only %d of its %d voters are running on other nodes", live, len(voters))
	}
	return fmt.Sprintf("only %d of its %d voters are running on other nodes; start %s first", live, len(voters), alarm.Join(dead))
}

// configurations returns the sets of voting stores of a shard. If this node has a replica that knows its leader, they come from
// its raft configuration, where the second set is non-empty during joint consensus. Otherwise the control plane's record is used.
func (o *operation) configurations(shard control.Shard) [][]string {
	if is, ok := o.Local.Host.StatusOf(shard.ID); ok && is.LeaderStore != "" && len(is.Conf.Voters) > 0 {
		stores := o.Placement.ReplicaStores(is)
		var all [][]string
		for _, ids := range [][]uint64{is.Conf.Voters, is.Conf.Outgoing} {
			var voters []string
			for _, id := range ids {
				voters = append(voters, stores[id])
			}
			all = append(all, voters)
		}
		return all
	}
	replicas := o.view.Actual[shard.ID].Voters
	if len(replicas) == 0 {
		replicas = shard.Replicas
	}
	var voters []string
	for _, r := range replicas {
		voters = append(voters, r.Store)
	}
	return [][]string{voters}
}

// checkControlMajority returns an error if the control plane has no live majority without the store's member.
func (o *operation) checkControlMajority(ctx context.Context, s control.StoreRecord) error {
	members, err := o.Members().Members(ctx)
	if err != nil {
		return controlError(err)
	}
	alive := map[string]bool{}
	for _, other := range o.view.Stores {
		alive[control.MemberName(other.Name, other.UUID)] = other.Live
	}
	has, left, live := false, 0, 0
	for _, m := range members {
		switch {
		case m.Name == control.MemberName(s.Name, s.UUID):
			has = true
		case !m.Learner:
			left++
			if alive[m.Name] {
				live++
			}
		}
	}
	if has && live < left/2+1 {
		return gateway.Refuse(result.FailedPrecondition, "node", "the control plane would be left without a majority: "+
			"only %d of the other %d voters are running; start the stopped ones first", live, left)
	}
	return nil
}

func storeState(s control.StoreState) backend.StoreState {
	switch s {
	case control.StoreUp:
		return backend.StateUp
	case control.StoreDraining:
		return backend.StateDraining
	case control.StoreGone:
		return backend.StateGone
	}
	return backend.StateUnknown
}
