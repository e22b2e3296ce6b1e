package route

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// errNoShardReports is the reason given when no shard reports on a claim in time.
var errNoShardReports = errors.New("no shard has a leader")

// findLeases collects the live leases of a claim. It calls look repeatedly until isWhole accepts the shards that have reported in
// one call, which are sorted and distinct. whole is true if it has.
//
// A claim ends with its first response. A lease that is missing from that response reaches no worker: it occupies a slot
// under its queue's concurrency limit until it expires, and then counts as an attempt. That is why a claim that may have
// leases waits for every shard (ADR 0027).
//
// One unavailable shard must not block the others, so the wait ends 3 s after any shard first reports, or after a third of
// the duration of a lease that was found, if that is sooner. If no shard reports for 3 s, look fails or ctx ends, the error
// is an ambiguous shard.Unavailable, and the worker must retry the same claim.
func findLeases(
	ctx context.Context, env Env, isWhole func(reported []uint32) bool, look func() (*clusterv1.HeldResponse, error),
) (leases []*storagev1.Execution, whole bool, err error) {
	until, anyReported := env.Now().Add(findTimeout), false
	for pause := findFirstPause; ; pause = min(2*pause, findMaxPause) {
		found, err := look()
		if err != nil {
			return nil, false, stillOpen(err)
		}
		slices.Sort(found.Shards)
		reported, now := slices.Compact(found.Shards), env.Now()
		if isWhole(reported) {
			return distinct(found.Executions), true, nil
		}
		if len(reported) > 0 && !anyReported {
			until = now.Add(findTimeout)
		}
		anyReported, leases = len(reported) > 0, distinct(append(found.Executions, leases...)) // A shard that reported before may miss this query.
		for _, e := range leases {
			if third := now.Add(time.Duration(e.LeaseLengthMs) * time.Millisecond / 3); third.Before(until) {
				until = third
			}
		}
		switch {
		case now.Before(until):
		case anyReported:
			return leases, false, nil
		default:
			return nil, false, stillOpen(errNoShardReports)
		}
		if err := env.Sleep(ctx, pause); err != nil {
			return nil, false, stillOpen(err)
		}
	}
}

// stillOpen returns the error that makes a worker retry under the same claim id.
func stillOpen(why error) error {
	return &shard.Unavailable{Reason: "the leases of this claim are not known yet: " + why.Error(), RetryAfter: retryAfter, Ambiguous: true}
}

// distinct removes duplicate leases in place.
func distinct(leases []*storagev1.Execution) []*storagev1.Execution {
	type lease struct {
		tenant, jobID string
		fencing       uint64
	}
	has := map[lease]bool{}
	return slices.DeleteFunc(leases, func(e *storagev1.Execution) bool {
		l := lease{e.Tenant, e.JobId, e.Fencing}
		twice := has[l]
		has[l] = true
		return twice
	})
}

// queryLeases asks all reachable leaders, concurrently, for the live leases of the claim.
//
// It also asks the other stores that the call has polled, because one may be a new leader that is not in Leaders yet. Such a store
// may just as well be a deposed leader, so its leases count but its shards do not.
func (f *pollCall) queryLeases() (*clusterv1.HeldResponse, error) {
	p := f.p
	if p.cutOff() {
		return nil, errCutOff
	}
	leases, shards, err := p.local.Held(f.req.ClaimID)
	if err != nil {
		return nil, err
	}
	others := f.others()
	leaders := len(others)
	for _, store := range f.asked {
		if !slices.Contains(others, store) {
			others = append(others, store)
		}
	}
	found := make([]*clusterv1.HeldResponse, len(others))
	p.env.Parallel(len(others), func(i int) {
		var err error
		if found[i], err = p.heldAt(f.ctx, others[i], f.req.ClaimID); err != nil {
			p.log.Debug("cannot query a leader for the leases of a claim", slog.String("store", others[i]), slog.Any("error", err))
		}
	})
	for i, res := range found {
		leases = append(leases, res.GetExecutions()...)
		if i < leaders {
			shards = append(shards, res.GetShards()...)
		}
	}
	return &clusterv1.HeldResponse{Executions: leases, Shards: shards}, f.ctx.Err()
}

// heldAt queries another store for the live leases of a claim.
func (p *Poller) heldAt(ctx context.Context, store, claimID string) (*clusterv1.HeldResponse, error) {
	peer, err := p.reachable(store)
	if err != nil {
		return nil, err
	}
	return call(ctx, peer, peer.client.Held, &clusterv1.HeldRequest{Store: store, ClaimId: claimID})
}

// recoverEarlier collects the leases that earlier calls of the claim were granted.
func (f *pollCall) recoverEarlier() error {
	// A proxy may have repeated a first try unchanged. That is rare, so a first try queries the leaders at most once and never
	// waits for a shard.
	if f.req.FirstTry && (f.p.alone() || !f.mayBeRepeated()) {
		return nil
	}
	leases, _, err := f.find(!f.req.FirstTry)
	f.add(leases)
	return err
}

// mayBeRepeated reports whether a first try may have been served before: by this node, or by a node that was then lost.
//
// A worker waits for one claim before it sends the next, so only its first claim after the loss can be a repeat. Callers that
// claim concurrently under one name are covered for repeatWindow.
func (f *pollCall) mayBeRepeated() bool {
	now, disturbed := f.p.env.Now(), f.p.router.disturbed.Load()
	switch age := now.Sub(time.Unix(0, disturbed)); {
	case age < repeatWindow || f.p.claims.maybeRetried(f.req.ClaimID, now):
		return true
	case age >= claimMemory:
		return false
	}
	// The key stands for all claims of the worker since this loss.
	worker := fmt.Sprintf("%d %s %s", disturbed, f.req.Worker, f.req.Queues)
	if f.p.claims.maybeRetried(worker, now) {
		return false
	}
	f.p.claims.remember(worker, now)
	f.p.claims.remember(f.req.ClaimID, now) // in case the query fails and the proxy repeats the claim again
	return true
}

// resolveAmbiguous collects the leases granted by a leader whose response was lost, or whose leadership ended before it knew
// the outcome.
func (f *pollCall) resolveAmbiguous() error {
	leases, whole, err := f.find(true)
	f.add(leases)
	if err == nil && !whole && len(f.got) == 0 {
		return f.ambiguous // An empty response might be wrong. A retry of the claim searches again.
	}
	return err
}

// find runs findLeases for this claim, once or, with everySlot, until the shards that report cover all slots.
//
// Only the shards of the node's newest map count, which may change during the search: a sealed parent never reports, and a deposed
// leader of it would not know of its children's leases.
func (f *pollCall) find(everySlot bool) (leases []*storagev1.Execution, whole bool, err error) {
	isWhole := func(reported []uint32) bool {
		return !everySlot || f.p.cfg.Faults.ClaimsSkipShards ||
			!slices.ContainsFunc(f.p.cfg.Map.Shards(), func(id uint32) bool { return !slices.Contains(reported, id) })
	}
	return findLeases(f.ctx, f.p.env, isWhole, f.queryLeases)
}

// add adds leases that were found, without duplicates and up to the claim's maximum.
func (f *pollCall) add(leases []*storagev1.Execution) {
	all := distinct(slices.Concat(f.got, leases))
	f.got = all[:min(len(all), f.req.Max)]
}
