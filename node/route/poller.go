package route

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/rpc"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// PollerConfig is what NewPoller needs; Interested may be nil, and Stores: there are none.
type PollerConfig struct {
	// Leaders are the stores that lead the shards as far as this node knows, each as often as it leads one: so often it is asked first.
	// It must be cheap.
	Leaders func() []string
	// Stores are the other stores of the cluster. It is asked when a leader is not heard.
	Stores func() []string
	// Shards is how many there are.
	Shards int
	// ShardOf returns the shard of a job.
	ShardOf func(tenant, jobID string) uint32
	// Interested is called when Interest has grown, for the leaders to be told at once. It must not block.
	Interested func()
}

// Poller serves the polls that come to this node from all leaders. Its methods are safe for concurrent use; Run must run
// for leases of other nodes to be given back.
//
// A poll asks one leader at a time, each for what is still lacking, so that it never has more leases than it asked for.
// It uses its claim id at each of them.
type Poller struct {
	cfg      PollerConfig
	router   *Router
	local    Local
	self     string
	log      *slog.Logger
	hints    *hints
	claims   claims
	releases releases
	// turn makes polls begin at different leaders.
	turn atomic.Uint64
	// recheckAfter is the constant, except in tests.
	recheckAfter time.Duration
}

// NewPoller returns a poller that calls through router.
func NewPoller(router *Router, cfg PollerConfig) *Poller {
	if cfg.Stores == nil {
		cfg.Stores = func() []string { return nil }
	}
	return &Poller{
		cfg: cfg, router: router, local: router.cfg.Local, self: router.cfg.Self, log: router.cfg.Logger,
		hints: newHints(cfg.Interested), claims: newClaims(time.Now()),
		releases:     releases{wake: make(chan struct{}, 1), pending: map[string][]*clusterv1.LeaseRef{}},
		recheckAfter: recheckAfter,
	}
}

// Hinted takes in that a leader has work in queues: one waiting poll of each is woken to get it.
func (p *Poller) Hinted(store string, queues []string) {
	if store != p.self {
		p.router.counters.hints.Add(uint64(len(queues)))
		p.hints.mark(store, queues)
	}
}

// Interest is the queues of waiting polls, sorted, those that waited until a second ago included.
func (p *Poller) Interest() []string { return p.hints.interest(time.Now()) }

// Poll returns at least one lease, or none when the wait is over, and never more than req.Max. A retry of a claim gets
// the leases that are live under it. If ctx ends first, what was got is given back and ctx's error returned. Errors are
// those of rpc.Backend. The executions are shared and must not be changed.
func (p *Poller) Poll(ctx context.Context, req rpc.PollRequest) ([]*storagev1.Execution, error) {
	if p.cutOff() {
		return nil, errCutOff
	}
	f := &filling{p: p, ctx: ctx, req: &req, until: time.Now().Add(req.Wait), turn: p.turn.Add(1)}
	if err := f.recall(); err != nil || len(f.got) > 0 {
		return f.got, pollError(err)
	}
	err := f.fill()
	if f.doubt != nil {
		err = f.settle()
	}
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		p.Release(f.got)
		return nil, pollError(err)
	}
	return f.got, nil
}

// errCutOff sends a worker to another node.
var errCutOff = &rpc.Unavailable{Reason: "this node leads no shard and does not hear those that do", RetryAfter: retryAfter}

// cutOff says whether this node has nobody to ask, now and after the next election: a worker that stayed here would get nothing, however
// much there is to do. One that hears a majority will hear of the next leader, or reaches the one it knows through a third node. If it
// knows none, one may live that it has never heard, and then no election is to come.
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
	heard := 1
	for _, store := range stores {
		if !p.router.Suspects(store) {
			heard++
		}
	}
	return 2*heard <= 1+len(stores)
}

// Disturbed has waiting polls look anew at who can be asked: a store is suspected, or no longer.
func (p *Poller) Disturbed() { p.hints.wakeAll() }

// pollError says in the API's terms why a poll has no answer.
func pollError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, dispatch.ErrTooManyPolls):
		return &rpc.Overloaded{Reason: err.Error(), RetryAfter: overloadRetryAfter}
	case errors.Is(err, dispatch.ErrClaimInUse):
		return &rpc.Refused{Refusal: &fsm.Refusal{Code: fsm.AlreadyExists, Field: "claim_id", Message: err.Error()}}
	case errors.Is(err, dispatch.ErrInvalidPoll):
		return &rpc.Refused{Refusal: &fsm.Refusal{Code: fsm.InvalidArgument, Message: err.Error()}}
	}
	return apiError(err, true)
}

// heard returns the peer of a store unless the transport does not hear it: a worker's call is not what to try with whether it answers.
func (p *Poller) heard(store string) (*peer, error) {
	if p.router.Suspects(store) {
		return nil, &rpc.Unavailable{Reason: fmt.Sprintf("store %s is not heard", store), RetryAfter: retryAfter}
	}
	return p.router.peer(store)
}

// filling is one poll on its way through the leaders.
type filling struct {
	p     *Poller
	ctx   context.Context
	req   *rpc.PollRequest
	until time.Time
	got   []*storagev1.Execution
	// turn says with which shard's leader it begins.
	turn uint64
	// asked are the other leaders that were asked before it waits.
	asked []string
	// doubt, if not nil, is why a leader may have leased more than it has told.
	doubt error
}

// lacks is how many more leases it may take on.
func (f *filling) lacks() int {
	if f.doubt != nil || f.req.MaxBytes > 0 && f.gotBytes() >= f.req.MaxBytes {
		return 0
	}
	return f.req.Max - len(f.got)
}

func (f *filling) gotBytes() (n int) {
	for _, e := range f.got {
		n += fsm.LeaseBytes(e)
	}
	return n
}

// remainder is the request for what the poll still lacks, in leases and in bytes.
func (f *filling) remainder(lacks int) dispatch.PollRequest {
	req := dispatch.PollRequest{
		ClaimID: f.req.ClaimID, Worker: f.req.Worker, Queues: f.req.Queues, Weights: f.req.Weights, Max: lacks, LeaseMS: f.req.LeaseMS,
		Continued: len(f.got) > 0,
	}
	if f.req.MaxBytes > 0 {
		req.MaxBytes = f.req.MaxBytes - f.gotBytes()
	}
	return req
}

// over says that it has something to answer, or to settle.
func (f *filling) over() bool { return len(f.got) > 0 || f.doubt != nil }

// alone says that there are no other leaders, and none is to come.
func (f *filling) alone(others []string) bool { return len(others) == 0 && !f.p.router.anySuspected() }

// others are the other leaders, in turn.
func (f *filling) others() []string {
	return f.inTurn(func(store string) bool { return store != f.p.self })
}

// known are the stores that have something in the queues as far as is known, and this one, in turn.
func (f *filling) known() []string {
	known := f.p.hints.known(f.req.Queues)
	list := f.inTurn(func(store string) bool { return store == f.p.self || slices.Contains(known, store) })
	for _, store := range known { // one that began to lead a moment ago is not among the leaders yet
		if !slices.Contains(list, store) {
			list = append(list, store)
		}
	}
	return list
}

// inTurn are the leaders for which ok is true, beginning with the leader of another shard for each turn: who leads twice as many shards
// has twice as much of everybody's work, and is the first twice as often.
func (f *filling) inTurn(ok func(store string) bool) (list []string) {
	leaders := f.p.cfg.Leaders()
	first := int(f.turn % uint64(max(1, len(leaders))))
	for i := range leaders {
		if store := leaders[(first+i)%len(leaders)]; ok(store) && !slices.Contains(list, store) {
			list = append(list, store)
		}
	}
	return list
}

// fill takes what is there, or waits for the first. Those that are known to have something are asked in turn, this node
// among them, so that much work here does not starve theirs; for the same reason all are thought to have some once in a while.
func (f *filling) fill() error {
	others := f.others()
	if f.alone(others) {
		return f.askHere(f.req.Max, f.req.Wait, nil)
	}
	if f.p.hints.neglected(f.req.Queues, time.Now(), neglectAfter) {
		f.p.hints.suppose(others, f.req.Queues)
	}
	if err := f.askAll(f.known()); err != nil {
		return err
	}
	for _, store := range others {
		if f.over() {
			break
		}
		if err := f.askOnce(store); err != nil {
			return err
		}
	}
	if f.over() || f.req.Wait <= 0 {
		return nil
	}
	return f.wait()
}

// askOnce asks a leader that has not been asked yet.
func (f *filling) askOnce(store string) error {
	if slices.Contains(f.asked, store) {
		return nil
	}
	return f.ask(store)
}

// ask takes from one leader, without waiting, what is still lacking. Errors are this node's own or the caller's: a peer
// that does not answer is passed over, unless it may have leased something.
func (f *filling) ask(store string) error {
	lacks := f.lacks()
	if lacks <= 0 {
		return nil
	}
	if store == f.p.self {
		return f.askHere(lacks, 0, nil)
	}
	if err := f.ctx.Err(); err != nil {
		return err
	}
	f.asked = append(f.asked, store)
	f.p.hints.visit(store, f.req.Queues)
	res, err := f.p.askPeer(f.ctx, store, f.remainder(lacks))
	f.p.hints.empty(store, without(f.req.Queues, res.GetMore()))
	if err != nil {
		f.p.log.Debug("leader not polled", slog.String("store", store), slog.Any("error", err))
		var unavailable *rpc.Unavailable
		if errors.As(err, &unavailable) && unavailable.Ambiguous {
			f.doubt = unavailable
		}
		return nil
	}
	if len(res.Executions) > 0 { // one that has something and gives nothing, as its clock is in doubt, is not gone to at once again
		f.p.hints.mark(store, res.More)
	}
	if res.InDoubt {
		f.doubt = errInDoubt
	}
	f.got = append(f.got, res.Executions...)
	return nil
}

// errInDoubt is dispatch.ErrInDoubt in the API's terms.
var errInDoubt = &rpc.Unavailable{Reason: dispatch.ErrInDoubt.Error(), RetryAfter: retryAfter, Ambiguous: true}

// askHere polls the local dispatcher; hurry ends the wait.
func (f *filling) askHere(lacks int, wait time.Duration, hurry <-chan struct{}) error {
	req := f.remainder(lacks)
	req.Wait, req.Hurry = wait, hurry
	leases, err := f.p.local.Poll(f.ctx, req)
	if errors.Is(err, dispatch.ErrClaimInUse) && len(f.got) > 0 {
		return nil // another call of the claim waits here; this one has something to answer
	}
	f.got = append(f.got, leases...)
	if errors.Is(err, dispatch.ErrInDoubt) {
		f.doubt = errInDoubt
		return nil
	}
	return err
}

// wait waits at the local dispatcher, and goes to a leader that hints meanwhile. The two never overlap, so that both
// together do not bring more than was asked for.
func (f *filling) wait() error {
	w := f.p.hints.enter(f.req.Queues)
	defer f.p.hints.leave(w)
	for early := 0; early < maxEarlyEnds; {
		left := time.Until(f.until)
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
		began := time.Now()
		err := f.askHere(f.lacks(), min(left, recheck), hurry.Done())
		woken := f.p.hints.disarm(w)
		wake()
		switch {
		case f.over():
			return nil
		case f.ctx.Err() != nil:
			return f.ctx.Err()
		case !woken && err != nil:
			return err
		case woken:
			f.turn = f.p.turn.Add(1)
			early, err = 0, f.askAll(f.known())
		case time.Since(began) < min(left, recheck):
			early++
		case time.Until(f.until) > 0 && f.p.hints.neglected(f.req.Queues, time.Now(), recheck):
			f.turn = f.p.turn.Add(1)
			early, err = 0, f.askAll(f.others())
		}
		if err != nil || f.over() {
			return err
		}
	}
	return nil
}

// askAll takes from one leader after the other until nothing is lacking.
func (f *filling) askAll(stores []string) error {
	for _, store := range stores {
		if err := f.ask(store); err != nil {
			return err
		}
	}
	return nil
}

// without are the names that others has not.
func without(names, others []string) (list []string) {
	for _, name := range names {
		if !slices.Contains(others, name) {
			list = append(list, name)
		}
	}
	return list
}

// askPeer polls another leader without waiting, through a third node if this one does not hear it. The call goes on when
// the caller leaves, so that what it brings is known and can be given back; if its answer is lost it is made once more, which finds the
// same leases.
func (p *Poller) askPeer(ctx context.Context, store string, req dispatch.PollRequest) (*clusterv1.PollResponse, error) {
	via := p.via(store)
	peer, err := p.heard(via)
	if err != nil {
		return nil, err
	}
	p.router.counters.polls.Add(1)
	if via != store {
		p.router.counters.relayed.Add(1)
	}
	p.claims.remember(req.ClaimID, time.Now())
	ctx = context.WithoutCancel(ctx)
	msg := &clusterv1.PollRequest{
		Store: store, From: p.self, ClaimId: req.ClaimID, Worker: req.Worker, Queues: req.Queues, Weights: req.Weights, Max: uint32(req.Max),
		MaxBytes: uint32(req.MaxBytes), Continued: req.Continued, LeaseMs: req.LeaseMS, Relay: via != store,
	}
	res, err := call(ctx, peer, peer.client.Poll, msg)
	var unavailable *rpc.Unavailable
	if errors.As(err, &unavailable) && unavailable.Ambiguous {
		doubt := unavailable
		if res, err = call(ctx, peer, peer.client.Poll, msg); err != nil {
			return nil, doubt
		}
		res.InDoubt = true // a shard of the first call may have another leader by now
	}
	switch {
	case err != nil:
		return nil, err
	case len(res.Executions) > req.Max:
		p.Release(res.Executions)
		return nil, fmt.Errorf("poll store %s: %d leases for %d", store, len(res.Executions), req.Max)
	}
	p.router.counters.leases.Add(uint64(len(res.Executions)))
	return res, nil
}
