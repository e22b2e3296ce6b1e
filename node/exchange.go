package node

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/replica"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// What nodes tell each other beside frames and beats. Messages may be lost; what matters is told again.
const (
	// messageInterest is the list of queues in which polls wait at the sender, the whole list each time.
	messageInterest = 1
	// messageHint is a list of queues in which the sender has something to give.
	messageHint = 2
	// messageLeads is the list of shards that the sender leads, the whole list each time.
	messageLeads = 3
	// messageStrain is which new work the sender's shards cannot take, all of it each time.
	messageStrain = 4
	// messageCancelled is a list of workers whose executions were cancelled at the sender: their polls are to end.
	messageCancelled = 5
	// messageQuotas is what the sender's shards have of tenants with a quota: all of them, in one or more messages, each time.
	messageQuotas = 6
)

const (
	// interestEvery is how often a node tells what its polls wait for even if nothing new has come up.
	interestEvery = 200 * time.Millisecond
	// aliveEvery is how often the loop's age is taken.
	aliveEvery = 200 * time.Millisecond
	// maxCancelled is how many workers hear at once of what one entry cancels; the others' heartbeats tell them.
	maxCancelled = 100
)

// encodeNames lists as many names of queues or workers as a message holds: polls of the others find out by asking. Names hold
// no zero byte.
func encodeNames(names []string) []byte {
	size := 0
	for i, name := range names {
		if size += len(name) + 1; size > peer.MaxMessage+1 {
			names = names[:i]
			break
		}
	}
	return []byte(strings.Join(names, "\x00"))
}

func decodeNames(payload []byte) (names []string) {
	for name := range bytes.SplitSeq(payload, []byte{0}) {
		if len(name) > 0 {
			names = append(names, string(name))
		}
	}
	return names
}

// receiveFrame takes in raft messages; before the replicas run they are lost, and sent again.
func (n *Node) receiveFrame(f replica.Frame) {
	if n.serving.Load() && !n.refused.Load() {
		n.host.Receive(f)
	}
}

func (n *Node) receiveMessage(from string, kind byte, payload []byte) {
	if kind == peer.KindAnnouncement {
		n.receiveAnnouncement(from, payload)
		return
	}
	if !n.serving.Load() {
		return
	}
	switch kind {
	case messageInterest:
		n.dispatcher.SetInterest(from, decodeNames(payload))
	case messageHint:
		n.poller.Hinted(from, decodeNames(payload))
	case messageCancelled:
		n.callers.cancelled(decodeNames(payload))
	case messageLeads:
		told, err := decodeLeads(payload)
		if err != nil {
			n.logger.Warn("message of another node is not understood", "store", from, "error", err)
			return
		}
		n.leads.learn(from, told)
	case messageStrain:
		told, err := decodeStrain(payload)
		if err != nil {
			n.logger.Warn("message of another node is not understood", "store", from, "error", err)
			return
		}
		n.pressure.learn(from, told, time.Now())
	case messageQuotas:
		told := &clusterv1.MeteredTenants{}
		if err := told.UnmarshalVT(payload); err != nil {
			n.logger.Warn("message of another node is not understood", "store", from, "error", err)
			return
		}
		n.quotas.learn(from, told, time.Now())
	}
}

// hint tells another node that there is something here for its polls.
func (n *Node) hint(store string, queues []string) {
	n.traffic.hintsSent.Add(uint64(len(queues)))
	n.inner.transport.SendMessage(store, messageHint, encodeNames(queues))
}

// cancelled ends the polls of the workers whose executions are to stop, wherever they wait.
func (n *Node) cancelled(leases []fsm.LeaseRef) {
	var workers []string
	for _, l := range leases {
		if !slices.Contains(workers, l.Worker) && len(workers) < maxCancelled {
			workers = append(workers, l.Worker)
		}
	}
	n.callers.cancelled(workers)
	if n.inner == nil {
		return
	}
	for _, store := range n.inner.others() {
		n.inner.transport.SendMessage(store, messageCancelled, encodeNames(workers))
	}
}

// interested is called when polls wait for something new.
func (n *Node) interested() { n.interestGrown.poke() }

// tellInterest keeps the other nodes informed of what polls wait for here.
func (n *Node) tellInterest(ctx context.Context) error {
	again := time.NewTimer(interestEvery) // it stands still while there is nothing to tell
	defer again.Stop()
	told := true // that there is nothing
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.interestGrown:
		case <-again.C:
		}
		queues := n.poller.Interest()
		if len(queues) == 0 && told {
			continue
		}
		told = len(queues) == 0
		payload := encodeNames(queues)
		for _, store := range n.inner.others() {
			n.inner.transport.SendMessage(store, messageInterest, payload)
		}
		again.Reset(interestEvery)
	}
}

// suspect is told by the beats that a peer is silent or stuck, or well again.
func (n *Node) suspect(store string, is bool) {
	if !n.serving.Load() {
		return
	}
	n.router.Suspect(store, is)
	n.poller.Disturbed()
	n.host.Suspect(store, is)
	if is {
		n.dispatcher.SetInterest(store, nil)
	}
}

// health is what beats tell of this node. Before it serves nobody has judged its clock, which has no voice then.
func (n *Node) health() peer.Health {
	h := peer.Health{WallMS: time.Now().UnixMilli(), ClockMS: time.Now().UnixMilli()}
	if !n.serving.Load() {
		return h
	}
	h.ClockMS, h.ClockOK = n.guard.Now(), n.guard.MayFire()
	h.SyncAge = n.host.SyncAge()
	if asked := n.aliveAsked.Load(); asked != 0 {
		h.TurnAge = time.Since(n.started) - time.Duration(asked)
	}
	return h
}

// watchLoop asks the replicas' loop again and again whether it comes round; health tells how long the answer has been out.
func (n *Node) watchLoop(ctx context.Context) error {
	for {
		n.aliveAsked.Store(int64(time.Since(n.started)))
		if err := n.host.Alive(ctx); err != nil && ctx.Err() == nil {
			return err
		}
		n.aliveAsked.Store(0)
		if !awaitNext(ctx, aliveEvery) {
			return nil
		}
	}
}
