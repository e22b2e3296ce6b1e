package route

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// itinerary is the order in which a claim visits the leaders, and its part in its worker's stay. See homes.go.
type itinerary struct {
	claim homeClaim
	start homeStart
	grant homeGrant
}

// order returns the distinct leaders for which ok is true, starting with the home. leaders has an element for each shard.
func (it *itinerary) order(leaders []string, ok func(store string) bool) (list []string) {
	for at := range it.claim.Worker.Circuit(it.start.At, len(leaders)) {
		if store := leaders[at]; !slices.Contains(list, store) && ok(store) {
			list = append(list, store)
		}
	}
	return list
}

// positionOf returns the worker's next position at which a store leads.
func (it *itinerary) positionOf(leaders []string, store string) int {
	for at := range it.claim.Worker.Circuit(it.start.At, len(leaders)) {
		if leaders[at] == store {
			return at
		}
	}
	return it.start.At
}

// fillFromHome is fill as a part of the worker's stay.
func (f *pollCall) fillFromHome() error {
	p, it := f.p, &f.itinerary
	it.claim = homeClaim{Worker: homeWorkerOf(f.req.Worker, f.req.Queues), Max: f.req.Slots()}
	it.start = p.homes.Begin(it.claim, max(1, len(p.cfg.Leaders())), p.env.Now())
	err := f.fill()
	p.homes.End(it.claim, it.start, it.grant, p.env.Now())

	home, leaders := cmp.Or(it.grant.Store, p.self), p.cfg.Leaders()
	hasSeveral := slices.ContainsFunc(leaders, func(store string) bool { return store != home })
	if f.req.OnHome != nil && hasSeveral && slices.Contains(leaders, home) {
		f.req.OnHome(home)
	}
	return err
}

// noteGrant records the first leader that grants leases to the call. A leader that has work but declines to let it be prefetched counts
// too. If the worker went on to prefetch from the others, it would never have a free slot for that work.
func (f *pollCall) noteGrant(store string, leases int, hasWork bool) {
	f.isDeclined = leases == 0 && hasWork && f.req.Slots() == 0
	if it := &f.itinerary; (leases > 0 || f.isDeclined) && it.grant.Store == "" {
		it.grant = homeGrant{Store: store, At: it.positionOf(f.p.cfg.Leaders(), store), Leases: leases}
	}
}

// waitAtHome lets a claim wait briefly at the other node that served its worker last, so that a new job there is leased in the entry
// that creates it. Hints cannot interrupt such a wait. If there are further leaders, another claim must therefore be waiting here
// for their work.
func (f *pollCall) waitAtHome() error {
	p, home := f.p, f.itinerary.start.Last
	leaders := p.cfg.Leaders()
	if home == p.self || !slices.Contains(leaders, home) || p.router.anySuspected() {
		return nil
	}
	if slices.ContainsFunc(leaders, func(store string) bool { return store != home }) && !p.hints.isAwaited(f.req.Queues) {
		return nil
	}
	defer p.remoteWaits.Add(-1)
	if p.remoteWaits.Add(1) > maxRemoteWaits {
		return nil
	}
	return f.askRemote(home, max(0, min(remoteWait, f.until.Sub(p.env.Now()))))
}

// pollContext returns the context for a poll of another node. The poll continues when its caller leaves, so that its leases become
// known and can be released. But one that waits is cancelled: it would outlast the worker's retry, and then take leases for nobody.
func (p *Poller) pollContext(caller context.Context, wait time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(caller))
	if wait <= 0 {
		return ctx, cancel
	}
	stop := p.env.AfterFunc(caller, func() {
		if !errors.Is(context.Cause(caller), backend.ErrHeartbeatNow) { // with that, the worker still awaits the response
			cancel()
		}
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// adopt makes this node the home of a worker whose forwarded poll has got leases here, or was declined; see noteGrant.
func (p *Poller) adopt(req *clusterv1.PollRequest, leases int, hasWork bool) {
	if (leases > 0 || hasWork && req.Max == req.Prefetch) && !req.Continued {
		claim := homeClaim{Worker: homeWorkerOf(req.Worker, req.Queues), Max: int(req.Max - req.Prefetch)}
		p.homes.Adopt(claim, homeGrant{Store: p.self, At: int(req.Position), Leases: leases}, p.env.Now())
	}
}
