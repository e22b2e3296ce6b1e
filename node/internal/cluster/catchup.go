package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// catchUpEvery is the pause between two checks of a starting node, and catchUpTimeout limits the reads of one check.
	catchUpEvery   = 50 * time.Millisecond
	catchUpTimeout = 5 * time.Second
	// electionWait is how long after it has found the first leader a starting node assumes that the other shards have none.
	electionWait = 5 * time.Second
)

// CatchUp follows a starting node until the cluster can rely on it, so that whoever waits for its readiness may then stop another
// node. That requires its replicas to be current, and the votes that the shards and the control plane lacked to be restored.
// Replicas that move here only for balance do not count, because their shards have three voters throughout.
//
// A node catches up once per start. The methods are safe for concurrent use.
type CatchUp struct {
	local     *hosted.Shards
	peers     *Peers
	placement *Placement
	hasLeader func(shard uint32) bool
	members   func() []control.Member
	// startedEmpty is set if the store had no replica at the start.
	startedEmpty bool

	mu      sync.Mutex
	reasons []string
	// serving is set permanently once only shards without a leader are left.
	serving bool
}

// NewCatchUp must be called before placement runs. members returns the control plane's members, or nil on a node that is not one.
func NewCatchUp(placement *Placement, hasLeader func(shard uint32) bool, members func() []control.Member) *CatchUp {
	return &CatchUp{
		local: placement.local, peers: placement.peers, placement: placement, hasLeader: hasLeader, members: members,
		startedEmpty: len(placement.local.Host.Status()) == 0, reasons: []string{"this node's replicas have not been checked yet"},
	}
}

// Pending returns what the node is still waiting for, and whether it can nevertheless serve the shards that have a leader.
func (c *CatchUp) Pending() (reasons []string, serving bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.reasons), c.serving
}

// Run returns when the node has caught up or ctx ends.
func (c *CatchUp) Run(ctx context.Context) error {
	current := map[uint32]bool{}
	for leaderless := time.Now(); ; {
		shards := c.local.Map.Shards()
		if !slices.ContainsFunc(shards, c.hasLeader) {
			leaderless = time.Now()
		}
		if c.peers.IsStandby(c.local.Store) {
			shards = nil // it restores no vote
		}
		home := slices.DeleteFunc(slices.Clone(c.peers.Records()), func(s control.StoreRecord) bool { return c.peers.IsStandby(s.UUID) })
		self := newcomer{store: c.local.Store, startedEmpty: c.startedEmpty, stores: home}
		behind := c.shardsBehind(ctx, self, shards, current)
		var reasons []string
		if len(behind) > 0 {
			reasons = append(reasons, fmt.Sprintf("replicas of %d of %d shards are still catching up or do not vote yet", len(behind), len(shards)))
		}
		serving := len(behind) == 0 || time.Since(leaderless) > electionWait && !slices.ContainsFunc(behind, c.hasLeader)
		if self.awaitsControlVote(c.members()) {
			reasons, serving = append(reasons, "a new member of the control plane does not vote yet"), false
		}
		c.mu.Lock()
		c.reasons, c.serving = reasons, c.serving || serving
		c.mu.Unlock()
		if len(reasons) == 0 || loop.Sleep(ctx, catchUpEvery) != nil {
			return nil
		}
	}
}

// shardsBehind returns the shards that the node must still wait for. current records the replicas that have
// served a linearizable read, which proves that they have applied everything that was committed before the start.
func (c *CatchUp) shardsBehind(ctx context.Context, self newcomer, shards []uint32, current map[uint32]bool) (behind []uint32) {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	var unread []uint32
	for _, id := range shards {
		desired, voters := c.placement.replicasOf(id)
		status, hasReplica := c.local.Host.StatusOf(id)
		votes := slices.Contains(status.Conf.Voters, status.ReplicaID)
		switch {
		case self.awaitsShardVote(desired, voters, hasReplica, votes):
			behind = append(behind, id)
		case votes && !current[id]:
			behind = append(behind, id)
			if c.hasLeader(id) {
				unread = append(unread, id)
			}
		}
	}
	served := shard.All(ctx, unread, func(ctx context.Context, id uint32) bool { return c.local.Host.Read(ctx, id, false) == nil })
	for i, id := range unread {
		current[id] = served[i]
	}
	return behind
}

// replicasOf returns a shard's desired replicas and its published voters. A leader publishes a configuration only when every voter
// has it on disk. Until the first publication, the voters are the desired replicas.
func (p *Placement) replicasOf(shard uint32) (desired, voters []control.Replica) {
	p.mu.Lock()
	defer p.mu.Unlock()
	desired, voters = p.desired[shard].Replicas, p.actual[shard].Voters
	if len(voters) == 0 {
		voters = desired
	}
	return desired, voters
}

// newcomer is a starting node's store, and what the node knows of the others. Its methods decide which votes to wait for.
type newcomer struct {
	store        string
	startedEmpty bool
	stores       []control.StoreRecord
}

// awaitsShardVote reports whether a shard lacks a voter that this node's start is about to restore. votes says whether the local
// replica considers itself a voter.
func (n newcomer) awaitsShardVote(desired, voters []control.Replica, hasReplica, votes bool) bool {
	isHere := func(r control.Replica) bool { return r.Store == n.store }
	name := n.record(n.store).Name
	switch {
	case len(desired) == 0 || name == "":
		return n.startedEmpty || hasReplica && !votes // A replica that votes need not wait for the placement.
	case slices.ContainsFunc(voters, isHere):
		return !votes
	}
	remaining, live := 0, 0
	for _, voter := range voters {
		s := n.record(voter.Store)
		if s.Name == name {
			return true // the vote is still with this node's previous disk
		}
		if s.State != control.StoreGone {
			remaining++
		}
		if s.Live {
			live++
		}
	}
	if slices.ContainsFunc(desired, isHere) {
		return live < control.MaxReplicas
	}
	// The controller may not have noticed this store yet. It gives a shard no second replica until it can also give it a third.
	return n.startedEmpty && remaining < control.MaxReplicas && n.usableStores() >= control.MaxReplicas
}

// awaitsControlVote reports whether the control plane lacks a voter, and a running learner is about to become one.
func (n newcomer) awaitsControlVote(members []control.Member) bool {
	started, voters, hasCandidate := 0, 0, false
	for _, m := range members {
		if m.Started {
			started++
		}
		if !m.Learner {
			voters++
		} else if slices.ContainsFunc(n.stores, func(s control.StoreRecord) bool {
			return n.isRunning(s) && m.Name == control.MemberName(s.Name, s.UUID)
		}) {
			hasCandidate = true
		}
	}
	return hasCandidate && voters < control.Voters && started >= control.Voters
}

// isRunning does not rely on this node's own lease, which it acquires in the background.
func (n newcomer) isRunning(s control.StoreRecord) bool { return s.Live || s.UUID == n.store }

func (n newcomer) usableStores() (count int) {
	for _, s := range n.stores {
		if n.isRunning(s) && s.State == control.StoreUp {
			count++
		}
	}
	return count
}

// record returns the zero record for an unknown store.
func (n newcomer) record(store string) control.StoreRecord {
	if i := slices.IndexFunc(n.stores, func(s control.StoreRecord) bool { return s.UUID == store }); i >= 0 {
		return n.stores[i]
	}
	return control.StoreRecord{}
}
