package sim

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"
	"github.com/carillon-scheduler/carillon/node/tuning"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// routing holds a node's real router, regrouper, poller and route service. It does for them what package node does in production: it
// tracks leaders and unreachable stores, and broadcasts the poller's interest. Every start of the node makes a new one.
type routing struct {
	n       *node
	router  *route.Router
	splits  *shard.Regrouper
	poller  *route.Poller
	service nodeService

	// peers are the other stores that the node has known since it started.
	peers []*peerState
	// announced holds, by shard, the latest leadership that another node has announced.
	announced map[uint32]announcedLeader
	// broadcasts numbers the broadcasts of interest, so that only the latest one is repeated. idle is set when the latest was empty.
	broadcasts int
	idle       bool
}

type peerState struct {
	store string
	// lastSeen is when the peer was last reachable in both directions.
	lastSeen  int64
	suspected bool
}

type announcedLeader struct {
	store string
	term  uint64
}

func newRouting(n *node) *routing {
	c := n.c
	r := &routing{n: n, splits: shard.NewRegrouper(n.shards, env{n}), announced: map[uint32]announcedLeader{}, idle: true}
	r.router = route.New(route.Config{
		Self: n.store, Local: local{n}, Leader: r.leader, Env: env{n}, Logger: c.logger,
		Dial: func(store string) (string, bool) { return store, true },
	})
	r.poller = route.NewPoller(r.router, route.PollerConfig{
		Leaders: r.leaders, Stores: r.otherStores, Map: n.shards, Faults: c.cfg.Faults.Route,
		Interested: func() { n.when(always, r.broadcastInterest, nil) },
		MinShare:   1 + int(c.cfg.Seed%2), // the simulated workers claim at most five executions
	})
	r.service = route.NewService(route.HandlerConfig{
		Self: n.store, Suspects: r.router.Suspects, Env: env{n}, Logger: c.logger,
		Local:  func() route.Local { return local{n} },
		Poller: func() *route.Poller { return r.poller },
	})
	r.flushReleases()
	return r
}

// do sends a command to its shard. A real node lets the completions of mostly idle workers wait for the next tick; here a random
// half of all completions may.
func (r *routing) do(ctx context.Context, shardID uint32, cmd *storagev1.Command) (result.Result, error) {
	if cmd.Completions == nil || r.n.c.rng.IntN(2) == 0 {
		return r.splits.Do(ctx, shardID, cmd, r.router.DoAll)
	}
	out := r.splits.DoAll(ctx, []shard.Command{{Shard: shardID, Command: cmd}}, r.router.Piggyback)[0]
	return out.Result, out.Err
}

// flushReleases takes the place of route.Poller.Run.
func (r *routing) flushReleases() {
	r.n.when(func() bool { return r.poller.PendingReleases() > 0 }, func() {
		r.n.spawn(func() {
			r.poller.FlushReleases(context.Background())
			r.flushReleases()
		})
	}, nil)
}

// leader returns the shard's leader according to the node's own replica or a later announcement.
func (r *routing) leader(shard uint32) string {
	own, _ := r.n.core.Inspect(shard)
	if other := r.announced[shard]; other.store != "" && (own.LeaderStore == "" || other.term > own.Term) {
		return other.store
	}
	return own.LeaderStore
}

func (r *routing) leaders() (stores []string) {
	for _, shard := range r.n.shards.Shards() {
		if store := r.leader(shard); store != "" {
			stores = append(stores, store)
		}
	}
	return stores
}

func (r *routing) otherStores() (stores []string) {
	for _, other := range r.n.c.nodes {
		if other != r.n {
			stores = append(stores, other.store)
		}
	}
	return stores
}

// peer returns the state of another store. A new one counts as just seen.
func (r *routing) peer(store string) *peerState {
	if i := slices.IndexFunc(r.peers, func(p *peerState) bool { return p.store == store }); i >= 0 {
		return r.peers[i]
	}
	r.peers = append(r.peers, &peerState{store: store, lastSeen: r.n.c.now})
	return r.peers[len(r.peers)-1]
}

// heartbeat records a heartbeat from another node, which announces the shards that it leads.
func (r *routing) heartbeat(from *node) {
	c := r.n.c
	if c.net.open(r.n, from) {
		r.peer(from.store).lastSeen = c.now
	}
	for _, shard := range c.everyShard {
		switch l, known := from.leaderships[shard], r.announced[shard]; {
		case l != nil && l.term >= known.term:
			r.announced[shard] = announcedLeader{from.store, l.term}
		case l == nil && known.store == from.store:
			delete(r.announced, shard)
		}
	}
}

// checkPeers suspects the stores that have been unreachable for a second, and clears those that are reachable again.
func (r *routing) checkPeers() {
	for _, other := range r.n.c.nodes {
		if other != r.n {
			r.peer(other.store)
		}
	}
	for _, p := range r.peers {
		suspected := r.n.c.now-p.lastSeen > second
		if suspected == p.suspected {
			continue
		}
		p.suspected = suspected
		r.router.Suspect(p.store, suspected)
		r.poller.Disturbed()
		if suspected {
			r.n.dispatcher.setInterest(p.store, nil)
		}
	}
}

// broadcastInterest sends the poller's interest to all other nodes: repeatedly while there is any, and once when it ends.
func (r *routing) broadcastInterest() {
	queues, from := r.poller.Interest(), r.n.store
	if len(queues) == 0 && r.idle {
		return
	}
	r.idle = len(queues) == 0
	for _, to := range r.n.c.nodes {
		if to != r.n {
			r.n.c.net.tell(r.n, to, func() { to.dispatcher.setInterest(from, queues) })
		}
	}
	r.broadcasts++
	latest := r.broadcasts
	r.n.after(tuning.InterestEvery.Microseconds(), func() {
		if r.broadcasts == latest {
			r.broadcastInterest()
		}
	})
}

// sendHint tells the poller of another store that this node has work in queues.
func (n *node) sendHint(store string, queues []string) {
	if to, from := n.c.byStore(store), n.store; to != nil {
		n.c.net.tell(n, to, func() {
			n.c.count(Hinted)
			to.routing.poller.Hinted(from, queues)
		})
	}
}

// local gives package route the node's replicas and dispatcher. Its methods are called from tasks.
type local struct{ n *node }

func (l local) Propose(ctx context.Context, cmds []shard.Command, canWait bool) []shard.Outcome {
	n := l.n
	if canWait {
		return l.submit(ctx, cmds, n.dispatcher.piggyback)
	}
	return l.submit(ctx, cmds, func(proposals []shard.Command) {
		if polled, d := backend.ConcurrentPoll(ctx), n.dispatcher; polled != nil {
			release := d.real.HoldForPoll(proposals)
			d.look()
			n.await(func() bool { return isClosed(polled) })
			if d.current() {
				release()
			}
			return
		}
		for _, p := range proposals {
			n.core.Propose(shard.Command{Shard: p.Shard, Command: p.Command, Done: func(r result.Result, err error) {
				if n.up() {
					n.c.checks.acknowledged(n, p.Shard, p.Command, r, err)
				}
				p.Done(r, err)
			}})
		}
	})
}

// submit passes the commands to propose, and waits for their outcomes until ctx ends.
func (l local) submit(ctx context.Context, cmds []shard.Command, propose func([]shard.Command)) []shard.Outcome {
	n, pending := l.n, len(cmds)
	outcomes := slices.Repeat([]shard.Outcome{{Err: replica.ErrAmbiguous}}, len(cmds))
	proposals := make([]shard.Command, len(cmds))
	for i, cmd := range cmds {
		proposals[i] = shard.Command{Shard: cmd.Shard, Command: cmd.Command, Done: func(r result.Result, err error) {
			outcomes[i] = shard.Outcome{Result: r, Err: err}
			pending--
		}}
	}
	propose(proposals)
	n.poke()
	n.await(func() bool { return pending == 0 || ctx.Err() != nil })
	return slices.Clone(outcomes) // Late results must not change what the caller got.
}

func (l local) Poll(ctx context.Context, req backend.PollRequest) ([]*storagev1.Execution, error) {
	return l.n.dispatcher.poll(ctx, req)
}

func (l local) Offers(queues []string) []string { return l.n.dispatcher.real.Offers(queues) }

func (l local) Held(claimID string) ([]*storagev1.Execution, []uint32, error) {
	leases, shards, err := l.n.dispatcher.real.Held(claimID)
	l.n.exitOn(err)
	l.n.dispatcher.look()
	for _, shard := range shards {
		if l.n.leaderships[shard].term < l.n.c.model.shards[shard].term {
			l.n.c.claims.excuse(claimID) // A deposed leader does not know what its successor has leased.
		}
	}
	return leases, shards, nil
}

func (l local) Release(leases []*storagev1.Execution) {
	for _, e := range leases {
		l.n.c.claims.excuse(e.ClaimId) // Releases are best effort.
	}
	l.n.dispatcher.real.Release(leases)
	l.n.dispatcher.look()
}

// View serves only stale reads, which is all that commands and claims need.
func (l local) View(_ context.Context, shard uint32, stale bool, fn func(rows.Reader) error) error {
	if !stale {
		panic("the simulation serves no linearizable reads through the router")
	}
	rows := l.n.rows(shard)
	err := fn(rows)
	l.n.exitOn(rows.Err())
	return err
}

// exitOn stops the node, and with it the running task, if err is not nil.
func (n *node) exitOn(err error) {
	if err != nil {
		n.stopped(err)
		panic(taskKilled{})
	}
}
