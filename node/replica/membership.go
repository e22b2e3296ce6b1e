package replica

import (
	"encoding/binary"
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

const (
	// A learner may become a voter once it has stayed within caughtUpEntries of the end of the log for caughtUpTicks.
	caughtUpEntries = 1000
	caughtUpTicks   = 20
	// maxLagTicks is how far behind in time it may be if the group has standbys. In a switchover the learners become the
	// majority, so commits pause until they have caught up.
	maxLagTicks = 10
	// changeTicks is how long to wait for a proposed configuration change before proposing it again. Raft silently
	// replaces a change that it cannot currently accept with an empty entry.
	changeTicks = 10
)

// Wanted is the membership that the control plane desires for a shard's group. Gen is the placement generation, which
// increases with every change.
type Wanted struct {
	Gen uint64
	// Replicas lists the voters. The first is the preferred leader when the group has none, or its leader is being demoted.
	Replicas []Placed
	// Standbys lists the members that stay learners; see standby.go. A replica keeps its id when it moves between the lists.
	Standbys []Placed
}

// Placed is a replica and the store it is on.
type Placed struct {
	ID    uint64
	Store string
}

func isPlaced(placed []Placed, id uint64) bool {
	return slices.ContainsFunc(placed, func(p Placed) bool { return p.ID == id })
}

func (w *Wanted) hasVoter(id uint64) bool   { return isPlaced(w.Replicas, id) }
func (w *Wanted) hasStandby(id uint64) bool { return isPlaced(w.Standbys, id) }
func (w *Wanted) has(id uint64) bool        { return w.hasVoter(id) || w.hasStandby(id) }

// Conf is a group's applied configuration. Outgoing is set only during a joint configuration, and holds the old
// voters. The slices must not be modified.
type Conf struct {
	Voters, Learners, Outgoing []uint64
}

func confOf(cs *raftpb.ConfState) Conf {
	return Conf{
		Voters: slices.Clone(cs.GetVoters()), Learners: slices.Clone(cs.GetLearners()),
		Outgoing: slices.Clone(cs.GetVotersOutgoing()),
	}
}

// onlyVoter reports whether the group has no other voter. Such a replica elects itself and needs no heartbeats.
func (i *identity) onlyVoter() bool {
	return len(i.conf.Voters) == 1 && i.conf.Voters[0] == i.id && len(i.conf.VotersOutgoing) == 0
}

// votes reports whether the replica is a voter in its applied configuration.
func (i *identity) votes() bool {
	return slices.Contains(i.conf.GetVoters(), i.id) || slices.Contains(i.conf.GetVotersOutgoing(), i.id)
}

func (i *identity) inGroup(id uint64) bool {
	return slices.Contains(i.conf.GetVoters(), id) || slices.Contains(i.conf.GetLearners(), id) ||
		slices.Contains(i.conf.GetVotersOutgoing(), id)
}

func (i *identity) isLearner(id uint64) bool { return slices.Contains(i.conf.GetLearners(), id) }

// membership holds a group's desired membership and, on the leader, the progress toward it.
type membership struct {
	wanted *Wanted
	// reportedGen is the generation of this leadership's last Changed event, or 0 if there was none.
	reportedGen uint64
	// changeIn counts the ticks until a change may be proposed (again).
	changeIn int
	// caughtUp counts, for each learner that is to be promoted, the consecutive ticks for which it has been caught up.
	caughtUp map[uint64]int
	// logEnds holds the last index of the log at the latest ticks of a change, newest first.
	logEnds [maxLagTicks]uint64
	// confirms is how many of the confirmEntries have been proposed since the configuration was applied. confirmedAt is the
	// last index of the log just before the latest one was appended.
	confirms    int
	confirmedAt uint64
}

// confirmEntries is how many empty entries must follow a configuration before every voter is known to have it durably. A
// replica that has the first on disk has learned that the configuration is committed, and therefore applies it. The
// second is sent only after that is known, so a replica that has it on disk has also synced the applied configuration.
const confirmEntries = 2

func (m *membership) wants(id uint64) bool { return m.wanted != nil && m.wanted.has(id) }

// reconfigurer moves the groups that this store leads to their desired membership, and transfers leaderships.
type reconfigurer struct {
	replicas *replicaSet
	out      *outbox
	suspects suspects
	// draining is true once leaderships are being handed over. The callbacks in drained run when none is left.
	draining bool
	drained  []func(error)
	// successors and quorum are the arguments of the last Yield.
	successors, quorum []string
}

// Want sets the desired membership of the shard's group. Call it at startup, after Add, and on every change; extra
// calls are harmless. An older generation or an empty list is ignored.
//
// The leader moves its group to that membership. It adds the missing voters as learners. When all have caught up, it
// promotes them, demotes the voters that are to be standbys and removes the surplus replicas, in one change. It then adds
// the missing standbys, and emits a Changed event without waiting for them.
//
// On the first call, a replica that is first in the list and knows of no leader campaigns.
func (c *Core) Want(shard uint32, w Wanted) {
	r := c.replicas.byID[shard]
	if r == nil || len(w.Replicas) == 0 || r.members.wanted != nil && w.Gen < r.members.wanted.Gen {
		return
	}
	first := r.members.wanted == nil
	w.Replicas = slices.Clone(w.Replicas)
	w.Standbys = slices.DeleteFunc(slices.Clone(w.Standbys), func(p Placed) bool { return w.hasVoter(p.ID) })
	r.members.wanted = &w
	r.learnStores(slices.Concat(w.Replicas, w.Standbys))
	if first && w.Replicas[0].ID == r.id && r.votes() && r.soft.Lead == raft.None {
		r.campaignIn = 0
	}
	c.replicas.markDirty(r)
}

// learnStores records the stores of the placed replicas, and forgets replicas that are neither placed, desired nor in
// the configuration. The mapping is stored on disk, because after a restart the members must find each other even if
// the control plane is unavailable or already desires a different membership.
func (r *replica) learnStores(placed []Placed) {
	stores := make(map[uint64]string, len(placed))
	for id, store := range r.stores {
		if r.inGroup(id) || r.members.wants(id) || len(r.conf.GetVoters()) == 0 {
			stores[id] = store
		}
	}
	for _, p := range placed {
		stores[p.ID] = p.Store
	}
	if !maps.Equal(stores, r.stores) {
		r.stores, r.identityDirty = stores, true
	}
}

// changing reports whether this replica leads a group that is moving to its desired membership. If the group is
// already at a later generation than the last Want, the leader waits for a newer Want.
func (r *replica) changing() bool {
	wanted := r.members.wanted
	return r.lead != nil && wanted != nil && wanted.Gen >= r.gen && r.members.reportedGen != wanted.Gen
}

// tick advances the timers of a membership change on the leader.
func (rc *reconfigurer) tick(r *replica) {
	if !r.changing() {
		return
	}
	m := &r.members
	m.changeIn = max(0, m.changeIn-1)
	copy(m.logEnds[1:], m.logEnds[:])
	m.logEnds[0] = r.log.last
	keeping := make(map[uint64]int, len(m.wanted.Replicas))
	for _, id := range r.conf.GetLearners() {
		if m.wanted.hasVoter(id) && r.keepsUp(id) && !rc.suspects[r.stores[id]] {
			keeping[id] = m.caughtUp[id] + 1
		}
	}
	m.caughtUp = keeping
	r.confirm()
}

// keepsUp reports whether a replica is close to the end of the leader's log.
func (r *replica) keepsUp(id uint64) bool {
	pr, ok := r.progress(id)
	return ok && pr.State == tracker.StateReplicate && pr.Match+caughtUpEntries >= r.log.last &&
		(len(r.members.wanted.Standbys) == 0 || pr.Match >= r.members.logEnds[maxLagTicks-1])
}

// confirm proposes the next of the confirmEntries once every voter has the previous one. It is called between turns, so any
// entry after the current end of the log was proposed after the configuration was applied.
func (r *replica) confirm() {
	m := &r.members
	if !r.lead.established || r.transferTicks > 0 || m.confirms == confirmEntries || !r.arrived() {
		return
	}
	if m.confirms > 0 && !r.allHave(m.confirmedAt+1) {
		return
	}
	// An error means that raft cannot accept the proposal now. The next tick retries it.
	if r.node.Propose(nil) == nil {
		m.confirms, m.confirmedAt = m.confirms+1, r.log.last
	}
}

// confirmed reports whether every voter has the applied configuration on disk. Until then the removed replicas must not
// be destroyed: a voter that has not applied the configuration still needs their votes, and would wait for them
// forever.
func (r *replica) confirmed() bool {
	return r.onlyVoter() || r.members.confirms == confirmEntries && r.allHave(r.members.confirmedAt+1)
}

// allHave reports whether every voter has the log up to index on disk.
func (r *replica) allHave(index uint64) bool {
	return !slices.ContainsFunc(r.conf.GetVoters(), func(id uint64) bool {
		pr, ok := r.progress(id)
		return !ok || pr.Match < index
	})
}

// asWanted reports whether the applied configuration has exactly the desired members.
func (r *replica) asWanted() bool {
	d := r.members.wanted.compare(r.conf)
	return len(d.missing)+len(d.missingStandbys)+d.finalChanges()+len(r.conf.GetVotersOutgoing()) == 0
}

// hasWantedVoters reports whether the applied configuration has exactly the desired voters.
func (r *replica) hasWantedVoters() bool {
	w, voters := r.members.wanted, r.conf.GetVoters()
	return len(voters) == len(w.Replicas) && !slices.ContainsFunc(voters, func(id uint64) bool { return !w.hasVoter(id) })
}

// arrived reports whether the applied configuration is the desired one and the log has recorded its generation. That
// record stops a later leader with an outdated Want from returning to an older membership, whose replicas may be
// destroyed once Changed has been emitted.
func (r *replica) arrived() bool { return r.asWanted() && r.gen == r.members.wanted.Gen }

// advance takes the next step toward the desired configuration. Raft processes its proposals in order, and
// only one change is in flight at a time.
func (rc *reconfigurer) advance(r *replica) {
	m := &r.members
	if !r.changing() || !r.lead.established || len(r.conf.GetVotersOutgoing()) > 0 {
		return
	}
	if r.arrived() {
		if !r.confirmed() {
			return
		}
		m.reportedGen = m.wanted.Gen
		rc.out.emit(Event{Kind: Changed, Shard: r.shard, Term: r.lead.term, Gen: m.reportedGen, Conf: confOf(r.conf)})
		return
	}
	if m.changeIn > 0 || r.transferTicks > 0 || rc.replicas.stopping || r.isMembershipFrozen() {
		return
	}
	switch d := r.members.wanted.compare(r.conf); {
	case len(d.missingStandbys) > 0 && r.hasWantedVoters():
		// This waits neither for suspects nor for the removal of other learners, so a home that has lost a node can still be left.
		r.change(addLearner(d.missingStandbys[0]))
	case rc.waitsForSuspects(r, d):
	case r.asWanted():
		r.change(addVoter(r.id)) // already a voter, so only the generation changes
	case len(d.missing) > 0:
		r.change(addLearner(d.missing[0]))
	case !r.allCaughtUp(d.promoted):
	case !m.wanted.hasVoter(r.id) && rc.handOver(r):
	default:
		r.change(d.finalChange(r.id)...)
	}
}

// difference is what separates the applied configuration from the desired one.
type difference struct {
	// missing and missingStandbys are the desired voters and standbys that are not in the group.
	missing, missingStandbys []uint64
	// promoted are the learners that are to be voters, demoted the voters that are to be standbys, and surplus the members that
	// are not desired.
	promoted, demoted, surplus []uint64
}

func (d difference) finalChanges() int { return len(d.promoted) + len(d.demoted) + len(d.surplus) }

func (w *Wanted) compare(conf *raftpb.ConfState) (d difference) {
	for _, p := range w.Replicas {
		switch {
		case slices.Contains(conf.GetVoters(), p.ID):
		case slices.Contains(conf.GetLearners(), p.ID):
			d.promoted = append(d.promoted, p.ID)
		default:
			d.missing = append(d.missing, p.ID)
		}
	}
	for _, p := range w.Standbys {
		switch {
		case slices.Contains(conf.GetVoters(), p.ID):
			d.demoted = append(d.demoted, p.ID)
		case !slices.Contains(conf.GetLearners(), p.ID):
			d.missingStandbys = append(d.missingStandbys, p.ID)
		}
	}
	for _, ids := range [][]uint64{conf.GetVoters(), conf.GetLearners()} {
		for _, id := range ids {
			if !w.has(id) {
				d.surplus = append(d.surplus, id)
			}
		}
	}
	return d
}

// waitsForSuspects reports whether the next change must wait because a voter that is to remain one is suspected. The end of a
// switchover needs only a majority of them, because until then commits may depend on both regions.
func (rc *reconfigurer) waitsForSuspects(r *replica, d difference) bool {
	suspects := 0
	for _, id := range r.conf.GetVoters() {
		if r.members.wanted.hasVoter(id) && rc.suspects[r.stores[id]] {
			suspects++
		}
	}
	if len(d.demoted) > 0 && len(d.missing)+len(d.promoted) == 0 {
		return 2*suspects >= len(r.members.wanted.Replicas)
	}
	return suspects > 0
}

func (r *replica) allCaughtUp(learners []uint64) bool {
	return !slices.ContainsFunc(learners, func(id uint64) bool {
		pr, ok := r.progress(id)
		return !ok || !pr.RecentActive && !r.lead.recentlySeen(id) || r.members.caughtUp[id] < caughtUpTicks
	})
}

// handOver transfers the leadership to a voter that is to remain one. It returns false if there is no such voter, and true
// if the transfer has started or must wait for one to become eligible.
func (rc *reconfigurer) handOver(r *replica) bool {
	w, to := r.members.wanted, raft.None
	if w.hasStandby(r.id) { // all of this store's leaderships are moving, and would otherwise crowd the fastest store
		to = rc.successor(r, func(id uint64) bool { return id == w.Replicas[0].ID && r.keepsUp(id) })
	}
	if to == raft.None {
		to = rc.successor(r, w.hasVoter)
	}
	if to == raft.None {
		// If no remaining replica is a voter yet, the next change promotes some, and the change after it removes or demotes this
		// replica.
		return slices.ContainsFunc(r.conf.GetVoters(), w.hasVoter)
	}
	rc.transfer(r, to)
	return true
}

// finalChange returns the changes that promote, demote and remove replicas. A leader never removes or demotes itself: it has
// either transferred its leadership already, or first promotes replicas that it can transfer it to.
func (d difference) finalChange(leader uint64) []*raftpb.ConfChangeSingle {
	var changes []*raftpb.ConfChangeSingle
	for _, id := range d.promoted {
		changes = append(changes, addVoter(id))
	}
	for _, id := range d.demoted {
		if id != leader {
			changes = append(changes, addLearner(id))
		}
	}
	for _, id := range d.surplus {
		if id != leader {
			changes = append(changes, &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: &id})
		}
	}
	return changes
}

func addVoter(id uint64) *raftpb.ConfChangeSingle {
	return &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: &id}
}

func addLearner(id uint64) *raftpb.ConfChangeSingle {
	return &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: &id}
}

// change proposes one configuration change. With several parts it is a joint change, which raft leaves automatically.
func (r *replica) change(changes ...*raftpb.ConfChangeSingle) {
	if len(changes) == 0 {
		return
	}
	r.members.changeIn = changeTicks
	// An error means that raft cannot accept the change now. It is proposed again after changeTicks.
	_ = r.node.ProposeConfChange(&raftpb.ConfChangeV2{
		Changes: changes, Context: binary.AppendUvarint(nil, r.members.wanted.Gen),
	})
}

// noteConf records a configuration from an entry or a snapshot. A change that carries no generation, such as the end
// of a joint configuration, leaves r.gen unchanged.
func (r *replica) noteConf(conf *raftpb.ConfState, context []byte) {
	r.conf, r.view = conf, confOf(conf)
	if gen, n := binary.Uvarint(context); n > 0 {
		r.gen = max(r.gen, gen)
	}
	r.members.changeIn, r.members.reportedGen, r.members.confirms = 0, 0, 0
}

// progress returns the leader's replication progress for one replica.
func (r *replica) progress(of uint64) (found tracker.Progress, ok bool) {
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == of {
			found, ok = pr, true
		}
	})
	return found, ok
}

// successor returns the best target for a leadership transfer: among the allowed voters that are replicating and not
// suspected, the one with the longest log. It returns 0 if there is none.
func (rc *reconfigurer) successor(r *replica, allowed func(uint64) bool) uint64 {
	best, match := raft.None, uint64(0)
	r.node.WithProgress(func(id uint64, kind raft.ProgressType, pr tracker.Progress) {
		fit := kind == raft.ProgressTypePeer && id != r.id && pr.State == tracker.StateReplicate &&
			slices.Contains(r.conf.GetVoters(), id) && !rc.suspects[r.stores[id]] && allowed(id)
		if fit && (best == raft.None || pr.Match > match || pr.Match == match && id < best) {
			best, match = id, pr.Match
		}
	})
	return best
}
