package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
)

// keepFormerVoters is how long the voters of the old home stay as standbys after a switchover, so that a return needs no snapshots.
const keepFormerVoters = 24 * time.Hour

// AdvanceRegions returns the next state of v.Regions, and whether that differs. The caller stores it with PutRegions. members are
// etcd's, and are needed only during a switchover.
//
// It only observes: Place, Regions.NextVoter and the controller's removal of members do the work that the record calls for. It ends
// each phase of a switchover once that is complete, and otherwise reports the progress. A day after the last phase it clears
// SwitchedMS, which releases the former voters.
func AdvanceRegions(v control.View, members []control.Member, nowMS int64) (next control.Regions, changed bool) {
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
	case s.Phase == control.SwitchoverPreparing:
		next = control.SwapRegions(next)
		s.Phase, s.Done = control.SwitchoverMovingShards, 0
	case s.Phase == control.SwitchoverMovingShards:
		s.Phase = control.SwitchoverMovingControl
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
func (p *placer) progress(phase control.SwitchoverPhase, members []control.Member) (done, total int, message string) {
	if phase == control.SwitchoverMovingControl {
		return p.controlProgress(members)
	}
	for _, s := range p.v.Wanted {
		switch {
		case phase == control.SwitchoverPreparing && p.prepared(s),
			phase == control.SwitchoverMovingShards && p.settled(s) && !p.votesOutside(s):
			done++
		case message == "":
			message = p.shardObstacle(s)
		}
	}
	return done, len(p.v.Wanted), message
}

// prepared reports whether a shard has enough replicas in the standby region that could vote without needing a snapshot.
func (p *placer) prepared(s control.Shard) bool {
	ready := slices.DeleteFunc(p.lasting(control.AllReplicas(s)), func(r control.Replica) bool { return !p.caughtUp(s, r) })
	return !s.Frozen && len(ready) >= control.MaxReplicas
}

func (p *placer) shardObstacle(s control.Shard) string {
	if s.Frozen {
		return fmt.Sprintf("shard %d is being split", s.ID)
	}
	if p.v.Leaders[s.ID] == "" {
		return fmt.Sprintf("shard %d has no leader", s.ID)
	}
	for _, r := range control.AllReplicas(s) {
		if store := p.stores[r.Store]; store.Locality.Region == p.v.Regions.Switchover.To && !store.Live && !p.lost(r.Store) {
			return fmt.Sprintf("shard %d is waiting for node %s, which is unreachable; start it%s", s.ID, store.Name, p.reversalAdvice())
		}
	}
	return p.nodeShortage()
}

// nodeShortage returns "" if the target region has enough nodes.
func (p *placer) nodeShortage() string {
	to := p.v.Regions.Switchover.To
	if n := p.v.RunningNodes(to); n < control.MaxReplicas {
		return fmt.Sprintf("region %s needs %d running nodes that are not draining, and has %d; add one%s",
			to, control.MaxReplicas, n, p.reversalAdvice())
	}
	return ""
}

// reversalAdvice offers a reversal if one could finish. After the commit, the old home needs enough nodes to take all votes back.
func (p *placer) reversalAdvice() string {
	if r := p.v.Regions; control.SwitchoverPhaseOf(r) != control.SwitchoverPreparing && p.v.RunningNodes(r.Standby) < control.MaxReplicas {
		return ""
	}
	return ", or reverse the switchover"
}

// controlProgress counts the home's votes. The last counts only once no member is left outside.
func (p *placer) controlProgress(members []control.Member) (done, total int, message string) {
	voters, learners := control.Seats(control.StoresOf(p.v), members)
	done = min(control.Voters, len(voters)-len(control.Outsiders(p.v.Regions, voters)))
	if len(control.Outsiders(p.v.Regions, slices.Concat(voters, learners))) > 0 {
		done = min(done, control.Voters-1)
	}
	if done == control.Voters {
		return done, control.Voters, ""
	}
	for _, voter := range voters {
		if !voter.Store.Live {
			return done, control.Voters, fmt.Sprintf("node %s has a vote and is unreachable; start it",
				cmp.Or(voter.Store.Name, voter.Name))
		}
	}
	return done, control.Voters, p.nodeShortage()
}
