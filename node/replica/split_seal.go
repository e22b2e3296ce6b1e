package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Every replica must create the children with the same membership, whether it applies the seal or receives a later snapshot. The
// parent's configuration is therefore frozen while its meta row has a split: the leader proposes no change, and one that is
// already in the log is skipped. Only a joint configuration may still end, and the seal is not proposed until it has.

// childCandidacyDelay is how many StaggerIntervals the other replicas leave the parent's leader to win a child's first election.
const childCandidacyDelay = 8

func (r *replica) isMembershipFrozen() bool { return r.meta().GetSplit() != nil }

// canProposeSeal reports whether the configuration is final for split, or the state machine is certain to refuse the seal.
func (r *replica) canProposeSeal(split *storagev1.Split) bool {
	meta := r.meta()
	if meta.GetSplit().GetHeir() == split.GetHeir() {
		return len(r.conf.GetVotersOutgoing()) == 0
	}
	return split.GetHeir() <= meta.GetCancelledHeir()
}

// hasStarted reports whether this store has, or has removed, a replica of either child. Creating that replica again would erase its
// log and its votes. If the other child is missing, it starts from a snapshot like any new replica.
func hasStarted(source store.Source, split *storagev1.Split) (bool, error) {
	for _, child := range childrenOf(split) {
		for _, key := range [][]byte{rowKey(child, keys.KindConfState), tombstoneKey(child)} {
			if _, exists, err := source.Get(key); err != nil || exists {
				return exists, err
			}
		}
	}
	return false, nil
}

// createChildren turns a complete copy of a sealed parent into two replicas, whose logs begin after the seal. Their hash chains
// begin at 0, because a snapshot does not carry the parent's chain as of the seal.
//
// b needs no sync. A child makes no promise before a sync of its own, which covers b too.
func (lc *localCopy) createChildren(b store.Batch, meta *storagev1.Meta, parent identity, parentTerm uint64) {
	lc.rows.Finish(meta, lc.childrenIn(b))
	start := position{index: meta.Seal.Index, term: meta.Seal.Term}
	term := start.term
	if slices.Equal(parent.conf.GetVoters(), []uint64{parent.id}) {
		term = parentTerm // a rescue may have raised it
	}
	for _, child := range childrenOf(meta.Split) {
		writeNewReplica(b, child, parent, start, term)
	}
	b.Delete(copyKey(meta.Split.Parent))
}

// birth stands for two children that a turn has created, and that start once its batch is committed.
type birth struct {
	parent *replica
	copy   *localCopy
}

// startChildren opens new children. The parent's leader campaigns for both in the next turn.
func (c *Core) startChildren(born birth) error {
	if c.replicas.stopping {
		return nil
	}
	for i, shard := range childrenOf(born.copy.rows.Split()) {
		state, _, err := Load(c.engine, shard)
		if err == nil {
			err = c.Add(state)
		}
		if err != nil {
			return fmt.Errorf("start a child of shard %d: %w", born.parent.shard, err)
		}
		child := c.replicas.byID[shard]
		child.candidacyTries = candidacyTries
		if born.parent.leads() {
			c.elections.startCandidacy(child)
		} else if child.votes() {
			c.elections.scheduleCandidacy(child, childCandidacyDelay+2*c.elections.candidacyOrder(child))
		}
		if early := born.copy.preVotes[i]; early.from != "" {
			c.Step(early.from, early.message)
		}
	}
	return nil
}

// earlyMessage is a message for a replica that does not exist yet, with its sender's store.
type earlyMessage struct {
	from    string
	message PeerMessage
}

// keepForChild keeps a request for a pre-vote if it is for a future child. The request closely follows the seal's commit index, so
// it often arrives before the turn that applies the seal. Dropping it would prolong the pause until the next candidacy.
func (sp *splitter) keepForChild(from string, m PeerMessage) {
	if m.Message.GetType() != raftpb.MsgPreVote {
		return
	}
	for _, r := range sp.replicas.all {
		if lc := r.split.copy; lc != nil {
			if i := slices.Index(childrenOf(lc.rows.Split()), m.Shard); i >= 0 {
				lc.preVotes[i] = earlyMessage{from, m}
			}
		}
	}
}

// reportSeal ends the parent's service, once. Its group still elects leaders so that lagging replicas learn of the seal, but those
// leaderships are neither recorded nor reported.
func (sp *splitter) reportSeal(r *replica) {
	if r.split.sealReported {
		return
	}
	if l := r.lead; l != nil {
		sp.out.emitLeadership(r, Event{Kind: SteppedDown, WasEstablished: l.established})
		l.lease = leaseHeld
	}
	r.split.sealReported = true
	r.rows.Release()
	sp.proposer.resubmitQueue(r) // each command is refused at once, unless it repeats the split
	if err := sp.reader.refusal(r); err != nil {
		sp.reader.fail(r, err)
	}
	sp.out.emit(Event{Kind: Sealed, Shard: r.shard, Term: r.meta().Seal.Term, Split: r.splitStatus()})
}

// refusesAsSealed reports whether the state machine would refuse p because the shard is sealed. A seal is permanent, so any replica
// can respond without a log entry, whose outcome would be ambiguous if the parent were retired meanwhile.
func (r *replica) refusesAsSealed(p shard.Command) bool {
	return r.split.sealReported && p.Command.GetBeginSplit() == nil && p.Command.GetSealSplit() == nil
}

func (o *outbox) refuseAsSealed(r *replica, p shard.Command) {
	o.next.Results = append(o.next.Results, Delivery{done: p.Done, result: result.Result{Refusal: partition.SealedRefusal(r.meta().Split)}})
}

// DeriveChildren creates the children of a sealed parent as a running store would, and returns when they are durable. It does
// nothing if the store has no sealed replica of the parent, or has started the children. The store must not be running.
func DeriveChildren(engine store.Engine, parent uint32) error {
	if err := deriveChildren(context.Background(), engine, parent); err != nil {
		return fmt.Errorf("derive the children of shard %d: %w", parent, err)
	}
	return nil
}

func deriveChildren(ctx context.Context, engine store.Engine, parent uint32) error {
	state, exists, err := Load(engine, parent)
	if err != nil || !exists {
		return err
	}
	r := store.NewShard(engine, parent, store.NewCache(0))
	var meta *storagev1.Meta
	if err := guard(r, func() { meta = rows.ReadMeta(r) }); err != nil || meta.Seal == nil {
		return err
	}
	if started, err := hasStarted(engine, meta.Split); err != nil || started {
		return err
	}
	if err := state.discardCopy(engine); err != nil {
		return err
	}
	lc := newLocalCopy(meta.Split, state.applied.index)
	for lc.state == CopyRunning {
		if err := cmp.Or(lc.step(engine, r, copyPieceRows), ctx.Err()); err != nil {
			return err
		}
	}
	b := engine.NewBatch()
	lc.createChildren(b, meta, identity{id: state.ID, conf: state.conf, gen: state.gen, stores: state.Stores}, state.hard.term)
	wait, err := engine.Commit(b, true)
	if err != nil {
		return err
	}
	return wait()
}
