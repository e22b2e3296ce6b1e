package control

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// keepFormerVoters is how long the voters of the old home stay as standbys after a switchover, so that a return needs no snapshots.
const keepFormerVoters = 24 * time.Hour

// SwitchingTo returns the record after a request to move the home to a region, which must be r.Home or r.Standby.
//
// Before the commit, naming the home cancels the switchover. After it, naming the old home commits again at once: the shards still
// have their replicas there, and preparing would first finish the move that is to be undone.
func (r Regions) SwitchingTo(to string, nowMS int64) Regions {
	switch {
	case to == r.Home && r.phase() == SwitchoverPreparing:
		r.Switchover = nil
	case to == r.Home, r.phase() == SwitchoverPreparing:
	case r.Switchover == nil:
		r.Switchover = &Switchover{To: to, Phase: SwitchoverPreparing, StartedMS: nowMS}
	default:
		r = r.swapped()
		r.Switchover = &Switchover{To: to, Phase: SwitchoverMovingShards, StartedMS: nowMS}
	}
	return r
}

// swapped makes the standby region the home, in a new epoch.
func (r Regions) swapped() Regions {
	r.Home, r.Standby, r.Epoch = r.Standby, r.Home, r.Epoch+1
	return r
}

// AdvanceRegions returns the next state of v.Regions, and whether that differs. The caller stores it with PutRegions. members are
// etcd's, and are needed only during a switchover.
//
// It only observes: Place, Regions.NextVoter and the controller's removal of members do the work that the record calls for. It ends
// each phase of a switchover once that is complete, and otherwise reports the progress. A day after the last phase it clears
// SwitchedMS, which releases the former voters.
func AdvanceRegions(v View, members []Member, nowMS int64) (next Regions, changed bool) {
	next = v.Regions
	if next.Switchover == nil {
		if next.SwitchedMS != 0 && nowMS-next.SwitchedMS >= keepFormerVoters.Milliseconds() {
			next.SwitchedMS = 0
		}
		return next, next != v.Regions
	}
	p, s := newPlacer(v), *next.Switchover
	s.Done, s.Total, s.Message = p.progress(s.Phase, members)
	next.Switchover = &s
	switch {
	case s.Done < s.Total:
	case s.Phase == SwitchoverPreparing:
		next = next.swapped()
		s.Phase, s.Done = SwitchoverMovingShards, 0
	case s.Phase == SwitchoverMovingShards:
		s.Phase = SwitchoverMovingControl
		s.Done, s.Total, s.Message = p.progress(s.Phase, members)
	default:
		next.Switchover = nil
		if next.Epoch > 1 { // the first epoch only gathers the votes, and has no old home to return to
			next.SwitchedMS = nowMS
		}
		return next, true
	}
	return next, s != *v.Regions.Switchover
}

// progress counts the shards or votes that have finished a phase, and describes the first obstacle that needs attention.
func (p *placer) progress(phase SwitchoverPhase, members []Member) (done, total int, message string) {
	if phase == SwitchoverMovingControl {
		return p.controlProgress(members)
	}
	for _, s := range p.v.Wanted {
		switch {
		case phase == SwitchoverPreparing && p.prepared(s), phase == SwitchoverMovingShards && p.settled(s) && !p.votesOutside(s):
			done++
		case message == "":
			message = p.shardObstacle(s)
		}
	}
	return done, len(p.v.Wanted), message
}

// prepared reports whether a shard has enough replicas in the standby region that could vote without needing a snapshot.
func (p *placer) prepared(s Shard) bool {
	ready := slices.DeleteFunc(p.lasting(s.all()), func(r Replica) bool { return !p.caughtUp(s, r) })
	return !s.Frozen && len(ready) >= MaxReplicas
}

func (p *placer) shardObstacle(s Shard) string {
	if s.Frozen {
		return fmt.Sprintf("shard %d is being split", s.ID)
	}
	if p.v.Leaders[s.ID] == "" {
		return fmt.Sprintf("shard %d has no leader", s.ID)
	}
	for _, r := range s.all() {
		if store := p.stores[r.Store]; store.Locality.Region == p.v.Regions.Switchover.To && !store.Live && !p.lost(r.Store) {
			return fmt.Sprintf("shard %d is waiting for node %s, which is unreachable; start it%s", s.ID, store.Name, p.reversalAdvice())
		}
	}
	return p.nodeShortage()
}

// nodeShortage returns "" if the target region has enough nodes.
func (p *placer) nodeShortage() string {
	to := p.v.Regions.Switchover.To
	if n := p.v.RunningNodes(to); n < MaxReplicas {
		return fmt.Sprintf("region %s needs %d running nodes that are not draining, and has %d; add one%s", to, MaxReplicas, n, p.reversalAdvice())
	}
	return ""
}

// reversalAdvice offers a reversal if one could finish. After the commit, the old home needs enough nodes to take all votes back.
func (p *placer) reversalAdvice() string {
	if r := p.v.Regions; r.phase() != SwitchoverPreparing && p.v.RunningNodes(r.Standby) < MaxReplicas {
		return ""
	}
	return ", or reverse the switchover"
}

// controlProgress counts the home's votes. The last counts only once no member is left outside.
func (p *placer) controlProgress(members []Member) (done, total int, message string) {
	voters, learners := seats(p.v.records(), members)
	done = min(Voters, len(voters)-len(p.v.Regions.outsiders(voters)))
	if len(p.v.Regions.outsiders(slices.Concat(voters, learners))) > 0 {
		done = min(done, Voters-1)
	}
	if done == Voters {
		return done, Voters, ""
	}
	for _, voter := range voters {
		if !voter.store.Live {
			return done, Voters, fmt.Sprintf("node %s has a vote and is unreachable; start it", cmp.Or(voter.store.Name, voter.Name))
		}
	}
	return done, Voters, p.nodeShortage()
}

// RunningNodes counts the nodes of a region that are live and not draining.
func (v View) RunningNodes(region string) int {
	names := map[string]bool{}
	for _, s := range v.Stores {
		if s.isUp() && s.Locality.Region == region {
			names[s.Name] = true
		}
	}
	return len(names)
}

// VotesOutside reports whether any shard or the control plane has a voter outside the home.
func (v View) VotesOutside(members []Member) bool {
	voters, _ := seats(v.records(), members)
	return len(v.Regions.outsiders(voters)) > 0 || slices.ContainsFunc(v.Wanted, newPlacer(v).votesOutside)
}
