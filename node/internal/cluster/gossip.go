// Package cluster connects a running node to its peers. It has the network between nodes, the directory of peers and of shard
// leaders, the periodic broadcast, and the work that moves replicas, snapshots and leaderships between nodes.
//
// A single node is a cluster of one: it has no Network and its Peers is empty, so everything else works unchanged. Package node
// owns the goroutines that call the Run methods. The other methods are safe for concurrent use unless they say otherwise.
package cluster

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// Kind identifies a message between nodes. The numbers are part of the protocol.
type Kind byte

const (
	// KindInterest lists all queues in which polls are waiting at the sender.
	KindInterest Kind = 1
	// KindHint lists queues in which the sender has ready executions.
	KindHint Kind = 2
	// KindLeaders lists all shards that the sender leads.
	KindLeaders Kind = 3
	// KindShedLevels reports which new work the sender's shards reject.
	KindShedLevels Kind = 4
	// KindCancelled lists workers whose executions were cancelled at the sender.
	KindCancelled Kind = 5
	// KindQuotas holds the usage of tenants with a quota in the sender's shards, in one or more messages.
	KindQuotas Kind = 6
	// KindLowDisk lists all shards with a replica at the sender, while its free disk space is below its reserve.
	KindLowDisk Kind = 7
	// KindMap holds the sender's shard map, once a shard has been split.
	KindMap Kind = 8
	// KindArchive says how far the sender's shards are archived, if the sender has an archive.
	KindArchive Kind = 9
	// KindCovered says how recent the replicas of a node outside the home region are.
	KindCovered Kind = 10
	// KindDiskStalled has no payload, and is repeated while the sender's disk stalls.
	KindDiskStalled Kind = 11
	// KindConnector names a connector that the sender runs, and that other nodes therefore need not run.
	KindConnector Kind = 12
	// KindJournals lists journals that have changed at the sender, as in result.Effects.Journals.
	KindJournals Kind = 13
)

// Topic is a piece of this node's state that its peers need. Messages can be lost, so the whole state is sent again every Period.
type Topic struct {
	Kind   Kind
	Period time.Duration
	// State returns the messages that describe the current state. An empty state is sent once instead of being repeated. An error
	// stops the node.
	State func() (messages [][]byte, empty bool, err error)
	// OnDemand suspends sampling while the state is empty, until Gossip.Changed is called.
	OnDemand bool
}

// publication is a Topic and its schedule.
type publication struct {
	Topic
	due       time.Time
	emptySent bool
}

func (p *publication) suspended() bool { return p.OnDemand && p.emptySent }

// Gossip is the one periodic broadcast between nodes, and also carries their occasional messages. Publish and Subscribe must be
// called before Run and Receive. The other methods are safe for concurrent use.
type Gossip struct {
	peers    *Peers
	logger   *slog.Logger
	topics   []*publication
	handlers map[Kind]func(from string, payload []byte) error
	// changed has one bit for each Kind that is to be sent at once.
	changed atomic.Uint64
	wake    loop.Signal
}

// NewGossip returns a Gossip without topics.
func NewGossip(peers *Peers, logger *slog.Logger) *Gossip {
	return &Gossip{peers: peers, logger: logger, handlers: map[Kind]func(string, []byte) error{}, wake: loop.NewSignal()}
}

// Peers returns the directory of the recipients.
func (g *Gossip) Peers() *Peers { return g.peers }

// Publish adds a topic to the periodic broadcast.
func (g *Gossip) Publish(t Topic) {
	g.topics = append(g.topics, &publication{Topic: t, emptySent: true})
}

// Subscribe sets the handler for a kind of message. It runs on the connection's goroutine and must not block.
func (g *Gossip) Subscribe(kind Kind, handle func(from string, payload []byte) error) {
	g.handlers[kind] = handle
}

// Changed causes a topic to be sampled and sent without waiting for its period. It never blocks.
func (g *Gossip) Changed(kind Kind) {
	g.changed.Or(1 << kind)
	g.wake.Notify()
}

// Send sends one message to one peer.
func (g *Gossip) Send(to string, kind Kind, payload []byte) {
	g.peers.transport.SendMessage(to, byte(kind), payload)
}

// Broadcast sends one message to every peer.
func (g *Gossip) Broadcast(kind Kind, payload []byte) {
	for _, store := range g.peers.Others() {
		g.Send(store, kind, payload)
	}
}

// Receive passes a message to its handler. Unknown kinds come from newer nodes and are ignored.
func (g *Gossip) Receive(from string, kind Kind, payload []byte) {
	if handle := g.handlers[kind]; handle != nil {
		if err := handle(from, payload); err != nil {
			g.logger.Warn("cannot decode a message from another node", "store", from, "error", err)
		}
	}
}

// Run broadcasts the topics until ctx ends or the State function of a topic fails.
func (g *Gossip) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.wake:
		case <-timer.C:
		}
		changed, wait := g.changed.Swap(0), time.Hour
		for _, p := range g.topics {
			if changed&(1<<p.Kind) != 0 || !p.suspended() && !time.Now().Before(p.due) {
				if err := g.publish(p); err != nil {
					return err
				}
			}
			if !p.suspended() {
				wait = min(wait, time.Until(p.due))
			}
		}
		timer.Reset(wait)
	}
}

func (g *Gossip) publish(p *publication) error {
	messages, empty, err := p.State()
	if err != nil {
		return err
	}
	if !empty || !p.emptySent {
		for _, payload := range messages {
			g.Broadcast(p.Kind, payload)
		}
	}
	p.emptySent, p.due = empty, time.Now().Add(clock.Until(p.Period))
	return nil
}

// EncodeNames encodes as many queue or worker names as fit in one message, separated by zero bytes, which names cannot
// contain. Dropping the rest only causes a delay, because polls also query the leaders periodically.
func EncodeNames(names []string) []byte {
	size := 0
	for i, name := range names {
		if size += len(name) + 1; size > peer.MaxMessage+1 {
			names = names[:i]
			break
		}
	}
	return []byte(strings.Join(names, "\x00"))
}

// DecodeNames is the inverse of EncodeNames.
func DecodeNames(payload []byte) (names []string) {
	for name := range bytes.SplitSeq(payload, []byte{0}) {
		if len(name) > 0 {
			names = append(names, string(name))
		}
	}
	return names
}
