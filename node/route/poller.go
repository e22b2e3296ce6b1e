package route

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// PollerConfig configures a Poller.
type PollerConfig struct {
	// Leaders returns the leader of each shard for which this node knows one. A store appears once for each shard that it
	// leads, and is polled first that much more often. It must be cheap.
	Leaders func() []string
	// Stores returns the other stores of the cluster. It must be cheap.
	Stores func() []string
	// Map places jobs in shards.
	Map shard.Sharding
	// Interested is called when Interest has gained a queue, so that the leaders can be notified at once. It must not block.
	Interested func()
	// MinShare is the smallest number of leases per leader for which a poll that has some asks further leaders. The default is 32.
	MinShare int
	// Faults is set only by the simulation.
	Faults Faults
}

// Poller serves the claims that workers send to this node, with leases from all leaders. Its methods are safe for concurrent
// use. Run must be running for leases to be released on other nodes.
//
// A poll asks the leaders only for the leases that it still lacks, so it never holds more than the worker requested. It
// uses the same claim id with every leader.
type Poller struct {
	cfg      PollerConfig
	router   *Router
	local    Local
	env      Env
	self     string
	log      *slog.Logger
	hints    *hints
	claims   claims
	releases releases
	homes    homeTable
	waiting  waitingPolls
	// remoteWaits counts the polls that wait at other nodes.
	remoteWaits atomic.Int64
	// recheckAfter equals the constant of that name, except in tests.
	recheckAfter time.Duration
}

// NewPoller returns a poller that calls through router.
func NewPoller(router *Router, cfg PollerConfig) *Poller {
	if cfg.Stores == nil {
		cfg.Stores = func() []string { return nil }
	}
	cfg.MinShare = cmp.Or(cfg.MinShare, defaultMinShare)
	return &Poller{
		cfg: cfg, router: router, local: router.cfg.Local, self: router.cfg.Self, log: router.cfg.Logger,
		hints: newHints(router.cfg.Env.Now, cfg.Interested), claims: newClaims(router.cfg.Env.Now()), env: router.cfg.Env,
		releases:     releases{wake: make(chan struct{}, 1), pending: map[string][]*clusterv1.LeaseRef{}},
		recheckAfter: recheckAfter,
	}
}

// Hinted records a hint that store has work in queues, and wakes one waiting poll for each queue to fetch it.
func (p *Poller) Hinted(store string, queues []string) {
	if store != p.self {
		p.router.counters.hints.Add(uint64(len(queues)))
		p.hints.mark(store, queues)
	}
}

// Interest returns, sorted, the queues for which blocking polls are waiting or have been made within the last second.
func (p *Poller) Interest() []string { return p.hints.interest(p.env.Now()) }

// Poll returns between one and req.Max leases, or none when the wait is over. A retry of a claim returns the leases that are
// live under it. If ctx ends first, Poll releases the leases that it has collected and returns an error. Errors are those of
// package shard, or backend.ErrHeartbeatNow after Cancelled. The returned slice and its executions are shared and must not be modified.
func (p *Poller) Poll(ctx context.Context, req backend.PollRequest) ([]*storagev1.Execution, error) {
	if p.cutOff() {
		return nil, errCutOff
	}
	if req.Wait > 0 {
		var leave func()
		ctx, leave = p.waiting.enter(ctx, req.Worker, req.Max)
		defer leave()
	}
	f := &pollCall{p: p, ctx: ctx, req: &req, until: p.env.Now().Add(req.Wait)}
	leases, err := f.run()
	if unavailable, ok := errors.AsType[*shard.Unavailable](err); ok && unavailable.Ambiguous {
		return nil, err // the claim may hold leases, so the worker must retry it
	}
	if err != nil && errors.Is(context.Cause(ctx), backend.ErrHeartbeatNow) {
		return nil, backend.ErrHeartbeatNow
	}
	return leases, err
}

// Cancelled ends the waiting polls of workers whose executions were cancelled, so that they send a heartbeat at once.
func (p *Poller) Cancelled(workers []string) { p.waiting.cancelled(workers) }

// CanDelay reports whether cmds are the completions of a mostly idle worker, which may be sent with Router.Piggyback.
func (p *Poller) CanDelay(cmds []shard.Command) bool { return p.waiting.canDelay(cmds) }

// run returns the leases of the claim's earlier calls, or else new ones.
func (f *pollCall) run() ([]*storagev1.Execution, error) {
	if err := f.recoverEarlier(); err != nil || len(f.got) > 0 {
		return f.got, pollError(err)
	}
	err := f.fillFromHome()
	if f.ambiguous != nil {
		err = f.resolveAmbiguous()
	}
	if err == nil {
		err = f.ctx.Err()
	}
	if err != nil {
		f.p.Release(f.got)
		return nil, pollError(err)
	}
	return f.got, nil
}

// errCutOff makes a worker try another node.
var errCutOff = &shard.Unavailable{Reason: "this node leads no shard and cannot reach any leader", RetryAfter: retryAfter}

// cutOff reports whether this node can reach no leader and will not after the next election either, so that a worker that
// stayed here would get no work. A node that reaches a majority will learn of the next leader, or the transport will find a path
// to the current one. A node that suspects a store and knows of no leader counts as cut off: there may be a leader that it
// has never reached, in which case no election is coming.
func (p *Poller) cutOff() bool {
	if !p.router.anySuspected() {
		return false
	}
	leaders := p.cfg.Leaders()
	if len(leaders) == 0 {
		return true
	}
	if slices.ContainsFunc(leaders, func(store string) bool { return store == p.self || !p.router.Suspects(store) }) {
		return false
	}
	stores := p.cfg.Stores()
	reachable := 1
	for _, store := range stores {
		if !p.router.Suspects(store) {
			reachable++
		}
	}
	return 2*reachable <= 1+len(stores)
}

// Disturbed wakes all waiting polls to check again which leaders are reachable. Call it when a store becomes suspected or
// stops being so.
func (p *Poller) Disturbed() { p.hints.wakeAll() }

// pollError maps a poll's error to the errors of package shard.
func pollError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, dispatch.ErrTooManyPolls):
		return &shard.Overloaded{Reason: err.Error(), RetryAfter: overloadRetryAfter}
	case errors.Is(err, dispatch.ErrClaimInUse):
		return &shard.Refused{Refusal: &result.Refusal{Code: result.AlreadyExists, Field: "claim_id", Message: err.Error()}}
	case errors.Is(err, dispatch.ErrInvalidPoll):
		return &shard.Refused{Refusal: &result.Refusal{Code: result.InvalidArgument, Message: err.Error()}}
	}
	return apiError(err, true)
}

// reachable returns the peer for a store, or an error if the store is suspected. A worker's call is not used as the
// breaker's probe of a suspected store.
func (p *Poller) reachable(store string) (*peer, error) {
	if p.router.Suspects(store) {
		return nil, &shard.Unavailable{Reason: fmt.Sprintf("store %s is unreachable", store), RetryAfter: retryAfter}
	}
	return p.router.peer(store)
}

// pollCall is the state of one call of Poll. It belongs to the calling goroutine.
type pollCall struct {
	p         *Poller
	ctx       context.Context
	req       *backend.PollRequest
	until     time.Time
	got       []*storagev1.Execution
	itinerary itinerary
	// isShare means that this call fetches a share for another call, which already has leases.
	isShare bool
	// asked lists the other leaders that this call has polled.
	asked []string
	// ambiguous, if not nil, is the reason why a leader may have granted leases that are not in got.
	ambiguous error
	// isDeclined means that a leader has work, but only for a free slot.
	isDeclined bool
}

// lacks returns how many more leases the call may take. It prefetches only from the first leader that grants any.
func (f *pollCall) lacks() int {
	if f.ambiguous != nil || f.isDeclined || f.req.MaxBytes > 0 && f.gotBytes() >= f.req.MaxBytes {
		return 0
	}
	if len(f.got) == 0 {
		return f.req.Max
	}
	// Leases should not wait for another leader's commit for the sake of a few more, if the worker is about to claim again anyway.
	rest := max(0, f.req.Slots()-len(f.got))
	if rest < f.p.cfg.MinShare && (f.req.Wait > 0 || f.req.InExchange) {
		return 0
	}
	return rest
}

func (f *pollCall) gotBytes() (n int) {
	for _, e := range f.got {
		n += fsm.LeaseBytes(e)
	}
	return n
}

// remainder returns the request for the leases and bytes that the call still lacks.
func (f *pollCall) remainder(lacks int) backend.PollRequest {
	req := *f.req
	req.Max, req.Wait, req.Continued, req.CanWait = lacks, 0, f.isContinued(), f.req.Wait > 0
	if req.Continued {
		req.Prefetch = 0
	}
	if f.req.MaxBytes > 0 {
		req.MaxBytes = f.req.MaxBytes - f.gotBytes()
	}
	return req
}

// isContinued reports whether the claim already has leases from some leader.
func (f *pollCall) isContinued() bool { return len(f.got) > 0 || f.isShare }

// done reports whether the call has leases to return or an ambiguous outcome to resolve, or was declined.
func (f *pollCall) done() bool { return len(f.got) > 0 || f.ambiguous != nil || f.isDeclined }

// alone reports whether no other store is known to lead a shard, and none is suspected, which could bring an election. It is
// always true on a single node.
func (p *Poller) alone() bool {
	return !slices.ContainsFunc(p.cfg.Leaders(), func(store string) bool { return store != p.self }) && !p.router.anySuspected()
}

// others returns the other leaders in polling order.
func (f *pollCall) others() []string {
	return f.itinerary.order(f.p.cfg.Leaders(), func(store string) bool { return store != f.p.self })
}

// known returns, in polling order, the stores believed to have work in the queues, and this store if it leads a shard.
func (f *pollCall) known() []string {
	known := f.p.hints.known(f.req.Queues)
	list := f.itinerary.order(f.p.cfg.Leaders(), func(store string) bool { return store == f.p.self || slices.Contains(known, store) })
	for _, store := range known { // A store that has just become leader may not be in Leaders yet.
		if !slices.Contains(list, store) {
			list = append(list, store)
		}
	}
	return list
}

// fill collects the available leases, or waits for the first. The leaders believed to have work, including this node, are
// polled in the worker's order. All leaders are periodically assumed to have work, so that a backlog here does not starve
// theirs. The rest are polled too, unless their hints can be relied on.
func (f *pollCall) fill() error {
	if f.p.alone() {
		if f.req.Wait <= 0 || len(f.p.cfg.Stores()) == 0 {
			return f.askLocal(f.req.Max, f.req.Wait, nil)
		}
		// Another store may become a leader during the wait, and must then know to send a hint.
		f.p.hints.want(f.req.Queues)
		return f.wait()
	}
	others := f.others()
	hinted := f.req.Wait > 0 && f.p.hints.want(f.req.Queues) && !f.p.router.anySuspected()
	if f.p.hints.recheckDue(f.req.Queues, f.p.env.Now(), busyRecheck) {
		f.p.hints.assumeWork(others, f.req.Queues)
	}
	if err := f.askKnown(nil); err != nil {
		return err
	}
	for _, store := range others {
		if f.done() || hinted {
			break
		}
		if err := f.askOnce(store); err != nil {
			return err
		}
	}
	if f.done() || f.req.Wait <= 0 {
		return nil
	}
	if err := f.waitAtHome(); err != nil || f.done() {
		return err
	}
	return f.wait()
}

// askOnce polls a leader unless this call already has.
func (f *pollCall) askOnce(store string) error {
	if slices.Contains(f.asked, store) {
		return nil
	}
	return f.ask(store)
}

// ask polls one leader, without waiting, for the leases that the call lacks. It returns only errors of this node or of the
// caller's context. A peer that fails is skipped; if it may have granted leases, f.ambiguous is set.
func (f *pollCall) ask(store string) error {
	lacks := f.lacks()
	if lacks <= 0 {
		return nil
	}
	if store == f.p.self {
		return f.askLocal(lacks, 0, nil)
	}
	return f.askRemote(store, 0)
}

// askRemote is ask for another node, where the poll may wait.
func (f *pollCall) askRemote(store string, wait time.Duration) error {
	if err := f.ctx.Err(); err != nil {
		return err
	}
	f.asked = append(f.asked, store)
	f.p.hints.visit(store, f.req.Queues)
	req := f.remainder(f.lacks())
	req.Wait = wait
	res, err := f.p.askPeer(f.ctx, store, req, f.itinerary.positionOf(f.p.cfg.Leaders(), store))
	f.p.hints.empty(store, without(f.req.Queues, res.GetMore()))
	if err != nil && wait > 0 && errors.Is(context.Cause(f.ctx), context.Canceled) {
		return f.ctx.Err() // the worker has left, and the leader releases what it cannot deliver
	}
	if err != nil {
		f.p.log.Debug("cannot poll a leader", slog.String("store", store), slog.Any("error", err))
		var unavailable *shard.Unavailable
		if errors.As(err, &unavailable) && unavailable.Ambiguous {
			f.ambiguous = unavailable
		}
		return nil
	}
	if len(res.Executions) > 0 || req.Slots() == 0 {
		// A leader whose clock is not trusted has work but grants none, and must not be polled again at once.
		f.p.hints.mark(store, res.More)
	}
	if res.InDoubt {
		f.ambiguous = errInDoubt
	}
	f.noteGrant(store, len(res.Executions), len(res.More) > 0)
	f.collect(res.Executions)
	return nil
}

// collect adds a leader's response to the call's leases. A store that has taken over a shard during the call returns the claim's
// leases in that shard again, and the worker must get each only once.
func (f *pollCall) collect(leases []*storagev1.Execution) {
	switch {
	case len(f.got) == 0:
		f.got = slices.Clip(leases) // The dispatcher shares the slice, so a later append must copy it.
	case len(leases) > 0:
		f.add(leases)
	}
}

// errInDoubt is dispatch.ErrInDoubt as an error of package shard.
var errInDoubt = &shard.Unavailable{Reason: dispatch.ErrInDoubt.Error(), RetryAfter: retryAfter, Ambiguous: true}

// askLocal polls the local dispatcher. Closing hurry ends the wait.
func (f *pollCall) askLocal(lacks int, wait time.Duration, hurry <-chan struct{}) error {
	req := f.remainder(lacks)
	req.Wait, req.Hurry = wait, hurry
	leases, err := f.p.local.Poll(f.ctx, req)
	if errors.Is(err, dispatch.ErrClaimInUse) && f.isContinued() {
		return nil // Another call of the claim is waiting here, and this one already has leases to return.
	}
	f.noteGrant(f.p.self, len(leases), len(leases) == 0 && req.Slots() == 0 && len(f.p.local.Offers(req.Queues)) > 0)
	f.collect(leases)
	if errors.Is(err, dispatch.ErrInDoubt) {
		f.ambiguous = errInDoubt
		return nil
	}
	return err
}

// wait waits at the local dispatcher, and interrupts the wait to poll a leader that sends a hint. The two never overlap, so
// together they cannot return more leases than were requested.
func (f *pollCall) wait() error {
	w := f.p.hints.enter(f.req.Queues)
	defer f.p.hints.leave(w)
	for early := 0; early < maxEarlyEnds; {
		left := f.until.Sub(f.p.env.Now())
		if left <= 0 {
			return nil
		}
		recheck := f.p.recheckAfter
		if f.p.router.anySuspected() {
			if recheck = min(recheck, disturbedRecheck); f.p.cutOff() {
				return errCutOff
			}
		}
		hurry, wake := context.WithCancel(f.ctx)
		f.p.hints.arm(w, wake)
		began := f.p.env.Now()
		err := f.askLocal(f.lacks(), min(left, recheck), hurry.Done())
		woken := f.p.hints.disarm(w)
		wake()
		switch {
		case f.done():
			return f.askKnown([]string{f.p.self})
		case f.ctx.Err() != nil:
			return f.ctx.Err()
		case !woken && err != nil:
			return err
		case woken:
			early, err = 0, f.askKnown(nil)
		case f.p.env.Now().Sub(began) < min(left, recheck):
			early++
		case f.until.Sub(f.p.env.Now()) > 0 && f.p.hints.recheckDue(f.req.Queues, f.p.env.Now(), recheck):
			early, err = 0, f.askAll(f.others())
		}
		if err != nil || f.done() {
			return err
		}
	}
	return nil
}

// askKnown polls the stores that are believed to have work, once each and except those in asked. It includes stores whose hints
// arrive meanwhile: leaders fire on common ticks, so one response can carry the work of all of them.
func (f *pollCall) askKnown(asked []string) error {
	for f.lacks() > 0 {
		stores := without(f.known(), asked)
		if len(stores) == 0 {
			break
		}
		if err := f.askAll(stores); err != nil {
			return err
		}
		asked = append(asked, stores...)
	}
	return nil
}

// askAll polls the stores until the call lacks nothing: one after another, or together if that is worthwhile.
func (f *pollCall) askAll(stores []string) error {
	for i, store := range stores {
		if f.shouldShare(len(stores) - i) {
			return f.askTogether(stores[i:])
		}
		if err := f.ask(store); err != nil {
			return err
		}
	}
	return nil
}

// without returns the names that are not in others.
func without(names, others []string) (list []string) {
	for _, name := range names {
		if !slices.Contains(others, name) {
			list = append(list, name)
		}
	}
	return list
}

// askPeer polls another leader. A call whose response is lost is not repeated: the shard with its leases may have a new leader by
// now, and the old one would then grant more leases than the claim can return.
func (p *Poller) askPeer(ctx context.Context, store string, req backend.PollRequest, position int) (*clusterv1.PollResponse, error) {
	peer, err := p.reachable(store)
	if err != nil {
		return nil, err
	}
	p.router.counters.polls.Add(1)
	p.claims.remember(req.ClaimID, p.env.Now())
	ctx, cancel := p.pollContext(ctx, req.Wait)
	defer cancel()
	msg := &clusterv1.PollRequest{
		Store: store, From: p.self, ClaimId: req.ClaimID, Worker: req.Worker, Queues: req.Queues, Weights: req.Weights, Max: uint32(req.Max),
		MaxBytes: uint32(req.MaxBytes), Continued: req.Continued, CanWait: req.CanWait, LeaseMs: req.LeaseMS,
		WaitMs: req.Wait.Milliseconds(), Position: uint32(position), Prefetch: uint32(req.Prefetch),
	}
	res, err := call(ctx, peer, peer.client.Poll, msg)
	switch {
	case err != nil:
		return nil, err
	case len(res.Executions) > req.Max:
		p.Release(res.Executions)
		return nil, fmt.Errorf("poll store %s: got %d leases but requested at most %d", store, len(res.Executions), req.Max)
	}
	p.router.counters.leases.Add(uint64(len(res.Executions)))
	return res, nil
}
