package route

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/replica"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Router sends commands to the leaders of their shards, and makes the other calls to a given store. It keeps a circuit
// breaker and a limit on concurrent calls for each peer. Its methods are safe for concurrent use.
type Router struct {
	cfg Config
	// disturbed is when a peer last became suspected, or else when the router was created, in Unix nanoseconds.
	disturbed atomic.Int64
	// everSuspected lets anySuspected skip the lock until the first peer is suspected, which on a single node is never.
	everSuspected atomic.Bool
	counters      counters

	mu    sync.Mutex
	peers map[string]*peer
}

// New returns a router. It connects to peers on demand.
func New(cfg Config) *Router {
	r := &Router{cfg: cfg.withDefaults(), peers: map[string]*peer{}}
	r.disturbed.Store(r.cfg.Env.Now().UnixNano())
	return r
}

// DoAll sends commands to their leaders concurrently: to the local replicas for shards led here, and otherwise in one call
// per node. It returns the outcomes in the order of the commands, with the errors of package shard. A command that had no
// effect because it reached the wrong node is redirected at most twice. A command whose outcome is unknown is never sent
// again.
func (r *Router) DoAll(ctx context.Context, cmds []shard.Command) []shard.Outcome {
	return r.doAll(ctx, cmds, false)
}

// Piggyback is DoAll for commands that may wait for their leaders' next tick, to share its commit.
func (r *Router) Piggyback(ctx context.Context, cmds []shard.Command) []shard.Outcome {
	return r.doAll(ctx, cmds, true)
}

func (r *Router) doAll(ctx context.Context, cmds []shard.Command, canWait bool) []shard.Outcome {
	if len(cmds) == 0 {
		return []shard.Outcome{}
	}
	if !slices.ContainsFunc(cmds, func(c shard.Command) bool { return r.leader(c.Shard) != r.cfg.Self }) {
		return r.doLocal(ctx, cmds, canWait)
	}
	b := &batch{r: r, cmds: cmds, canWait: canWait, outcomes: make([]shard.Outcome, len(cmds))}
	var groups []group
	for i := range cmds {
		groups = addToGroup(groups, r.leader(cmds[i].Shard), i)
	}
	b.send(ctx, groups, 1)
	return b.outcomes
}

// doLocal is DoAll for commands that all go to this node first. It allocates nothing unless a command is redirected.
func (r *Router) doLocal(ctx context.Context, cmds []shard.Command, canWait bool) []shard.Outcome {
	b := batch{r: r, cmds: cmds, outcomes: proposeLocally(ctx, r.cfg.Local, cmds, canWait)}
	var redirected []group
	for i := range b.outcomes {
		redirected = b.record(ctx, r.cfg.Self, i, &b.outcomes[i], 1, redirected)
	}
	if redirected != nil {
		escaping := b // Only this copy moves to the heap.
		escaping.send(ctx, redirected, 2)
	}
	return b.outcomes
}

// leader returns the store to try first for a shard. If no leader is known, that is this store, whose replica may know one.
func (r *Router) leader(shard uint32) string {
	if store := r.cfg.Leader(shard); store != "" {
		return store
	}
	return r.cfg.Self
}

// Suspect records that the transport has lost contact with a store or, if suspected is false, regained it. Losing contact cancels
// the calls in flight and trips the store's circuit breaker. Regaining it closes the breaker.
func (r *Router) Suspect(store string, suspected bool) {
	r.mu.Lock()
	p := r.peers[store]
	r.mu.Unlock()
	if p == nil && suspected {
		p, _ = r.peer(store)
	}
	if suspected {
		r.everSuspected.Store(true)
		r.disturbed.Store(r.cfg.Env.Now().UnixNano())
	}
	if p != nil {
		p.suspect(suspected)
	}
}

// Suspects reports whether the transport has reported a store unreachable in either direction.
func (r *Router) Suspects(store string) bool {
	r.mu.Lock()
	p := r.peers[store]
	r.mu.Unlock()
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.suspected
}

// anySuspected reports whether any store that may lead is suspected.
func (r *Router) anySuspected() bool {
	if !r.everSuspected.Load() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for store, p := range r.peers {
		p.mu.Lock()
		is := p.suspected
		p.mu.Unlock()
		if is && !r.cfg.IsStandby(store) {
			return true
		}
	}
	return false
}

// Open reports whether the store's circuit breaker is open, so that calls to it fail immediately.
func (r *Router) Open(store string) bool {
	r.mu.Lock()
	p := r.peers[store]
	r.mu.Unlock()
	return p != nil && p.open()
}

// NodeStatus asks a store's node for its status.
func (r *Router) NodeStatus(
	ctx context.Context, store string, req *clusterv1.NodeStatusRequest,
) (*clusterv1.NodeStatusResponse, error) {
	p, err := r.peer(store)
	if err != nil {
		return nil, err
	}
	return call(ctx, p, p.client.NodeStatus, req)
}

// Transfer asks a store's node to hand over up to 1,024 leaderships. It returns one reason for each handover, in order: why
// the leadership did not move within the call's time limit, or "" if it moved.
func (r *Router) Transfer(ctx context.Context, store string, handovers []*clusterv1.Handover) (reasons []string, err error) {
	p, err := r.peer(store)
	if err != nil {
		return nil, err
	}
	res, err := call(ctx, p, p.client.Transfer, &clusterv1.TransferRequest{Store: store, Handovers: handovers})
	switch {
	case err != nil:
		return nil, err
	case len(res.Reasons) != len(handovers):
		return nil, fmt.Errorf("call store %s: %d reasons for %d handovers", store, len(res.Reasons), len(handovers))
	}
	return res.Reasons, nil
}

// Verification returns what a store's replica of a shard found when it applied a Verify command.
func (r *Router) Verification(ctx context.Context, store string, shard uint32, id string) (*clusterv1.VerificationResponse, error) {
	p, err := r.peer(store)
	if err != nil {
		return nil, err
	}
	return call(ctx, p, p.client.Verification, &clusterv1.VerificationRequest{Store: store, Shard: shard, Id: id})
}

// peer returns the peer for a store, replacing it if the store's address has changed.
func (r *Router) peer(store string) (*peer, error) {
	addr, ok := r.cfg.Dial(store)
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.peers[store]
	switch {
	case p != nil && ok && p.addr == addr:
		return p, nil
	case p != nil:
		p.close()
		delete(r.peers, store)
	}
	if !ok {
		return nil, &shard.Unavailable{Reason: fmt.Sprintf("the address of store %s is not known", store), RetryAfter: retryAfter}
	}
	p = newPeer(store, addr, r.cfg.Env, &r.counters)
	if r.cfg.WrapClient != nil {
		p.client = r.cfg.WrapClient(addr, p.client)
	}
	r.peers[store] = p
	return p, nil
}

// batch is the state of one DoAll. Each command belongs to one group at a time, and only that group's goroutine writes its
// outcome.
type batch struct {
	r        *Router
	cmds     []shard.Command
	canWait  bool
	outcomes []shard.Outcome
}

// group is the commands of a batch, by index, that go to one store.
type group struct {
	store string
	at    []int
}

// addToGroup adds command i to the group for store. There are few stores, and a slice keeps their order deterministic.
func addToGroup(groups []group, store string, i int) []group {
	for k := range groups {
		if groups[k].store == store {
			groups[k].at = append(groups[k].at, i)
			return groups
		}
	}
	return append(groups, group{store, []int{i}})
}

// send sends each group to its store, concurrently, and returns when every command has an outcome.
func (b *batch) send(ctx context.Context, groups []group, attempt int) {
	var calls []group
	for _, g := range groups {
		for piece := range b.pieces(g.store, g.at) {
			calls = append(calls, group{g.store, piece})
		}
	}
	b.r.cfg.Env.Parallel(len(calls), func(i int) { b.sendTo(ctx, calls[i].store, calls[i].at, attempt) })
}

// pieces splits the commands for another node into calls within maxCallCommands and maxCallBytes.
func (b *batch) pieces(store string, at []int) func(yield func([]int) bool) {
	return func(yield func([]int) bool) {
		if store == b.r.cfg.Self || len(at) == 1 {
			yield(at)
			return
		}
		from, bytes := 0, 0
		for n, i := range at {
			size := b.cmds[i].Command.SizeVT()
			if n > from && (n-from == maxCallCommands || bytes+size > maxCallBytes) {
				if !yield(at[from:n]) {
					return
				}
				from, bytes = n, 0
			}
			bytes += size
		}
		yield(at[from:])
	}
}

// sendTo sends commands to one store, and redirects those that had no effect there.
func (b *batch) sendTo(ctx context.Context, store string, at []int, attempt int) {
	cmds := b.cmds
	if len(at) < len(cmds) {
		cmds = make([]shard.Command, len(at))
		for k, i := range at {
			cmds[k] = b.cmds[i]
		}
	}
	var redirected []group
	outcomes := b.r.propose(ctx, store, cmds, b.canWait)
	for k := range outcomes {
		redirected = b.record(ctx, store, at[k], &outcomes[k], attempt, redirected)
	}
	if redirected != nil {
		b.send(ctx, redirected, attempt+1)
	}
}

// record stores the outcome of command i at store, or adds the command to redirected if it should be sent elsewhere.
func (b *batch) record(ctx context.Context, store string, i int, out *shard.Outcome, attempt int, redirected []group) []group {
	if attempt < maxAttempts {
		if next := b.r.redirect(store, b.cmds[i].Shard, out); next != "" && ctx.Err() == nil {
			return addToGroup(redirected, next, i)
		}
	}
	b.outcomes[i] = b.r.apiOutcome(store, *out)
	return redirected
}

// propose makes one attempt at one store, which may be this one.
func (r *Router) propose(ctx context.Context, store string, cmds []shard.Command, canWait bool) []shard.Outcome {
	if store == r.cfg.Self {
		return proposeLocally(ctx, r.cfg.Local, cmds, canWait)
	}
	return traced(ctx, "forward", trace.SpanKindClient, cmds, func(ctx context.Context) []shard.Outcome {
		return r.forward(ctx, store, cmds, canWait)
	})
}

// forward makes one attempt at another node.
func (r *Router) forward(ctx context.Context, store string, cmds []shard.Command, canWait bool) []shard.Outcome {
	p, err := r.peer(store)
	if err != nil {
		return all(len(cmds), err)
	}
	req := &clusterv1.ProposeRequest{Store: store, CanWait: canWait, Commands: make([]*clusterv1.ShardCommand, len(cmds))}
	for i := range cmds {
		req.Commands[i] = &clusterv1.ShardCommand{Shard: cmds[i].Shard, Command: cmds[i].Command}
	}
	r.counters.commands.Add(uint64(len(cmds)))
	res, err := call(ctx, p, p.client.Propose, req)
	switch {
	case err != nil:
		return all(len(cmds), err)
	case len(res.Outcomes) != len(cmds):
		return all(len(cmds), fmt.Errorf("call store %s: %d outcomes for %d commands", store, len(res.Outcomes), len(cmds)))
	}
	outcomes := make([]shard.Outcome, len(cmds))
	for i, o := range res.Outcomes {
		outcomes[i] = decodeOutcome(o)
	}
	return outcomes
}

// all returns n outcomes with the same error.
func all(n int, err error) []shard.Outcome { return slices.Repeat([]shard.Outcome{{Err: err}}, n) }

// redirect returns the store to try after a command had no effect at store. It returns "" if there is no better store, or if
// the command may have had an effect.
func (r *Router) redirect(store string, shardID uint32, out *shard.Outcome) string {
	if out.Err == nil && (out.Result.Refusal == nil || out.Result.Refusal.Code != result.StaleTerm) {
		return ""
	}
	var notLeader *replica.NotLeaderError
	var unavailable *shard.Unavailable
	hint := ""
	switch {
	case out.Err == nil, errors.Is(out.Err, replica.ErrNoReplica), errors.Is(out.Err, replica.ErrStopped):
	case errors.As(out.Err, &notLeader):
		hint = notLeader.Store
	case errors.As(out.Err, &unavailable) && !unavailable.Ambiguous:
	default:
		return ""
	}
	if hint == "" {
		hint = r.cfg.Leader(shardID)
	}
	if hint == store {
		return ""
	}
	return hint
}

// apiOutcome maps the outcome of a command at store to the errors of package shard.
func (r *Router) apiOutcome(store string, out shard.Outcome) shard.Outcome {
	switch {
	case out.Err != nil:
		out.Err = apiError(out.Err, store == r.cfg.Self)
	case out.Result.Refusal != nil && out.Result.Refusal.Code == result.StaleTerm:
		return shard.Outcome{Err: &shard.Unavailable{Reason: "the shard's leader has changed", RetryAfter: retryAfter}}
	}
	return out
}

// APIError maps an error of this node's replicas or store to the errors of package shard. Other errors are returned unchanged.
func APIError(err error) error { return apiError(err, true) }

// apiError maps an error of a replica to the errors of package shard, and returns other errors unchanged. here says whether
// the replica is on this node.
func apiError(err error, here bool) error {
	var notLeader *replica.NotLeaderError
	var unavailable *shard.Unavailable
	var sealed *replica.SealedError
	switch {
	case errors.As(err, &sealed):
		return &shard.Retired{Shard: sealed.Shard, Version: sealed.Version}
	case shard.IsRetired(err):
		return err
	case errors.As(err, &unavailable):
		return unavailable // Drop the wrapped transport error.
	case errors.As(err, &notLeader), errors.Is(err, replica.ErrNoReplica), errors.Is(err, store.ErrReplaced),
		errors.Is(err, replica.ErrStopped) && !here:
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: retryAfter}
	case errors.Is(err, replica.ErrAmbiguous):
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: retryAfter, Ambiguous: true}
	case errors.Is(err, replica.ErrOverloaded):
		return &shard.Overloaded{Reason: err.Error(), RetryAfter: overloadRetryAfter}
	case errors.Is(err, replica.ErrStopped):
		return &shard.Unavailable{Reason: "the node is stopping", RetryAfter: stoppedRetryAfter}
	case errors.Is(err, replica.ErrTooLarge):
		return &shard.Refused{Refusal: &result.Refusal{Code: result.InvalidArgument, Message: err.Error()}}
	}
	return err
}
