package route

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/rpc"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A claim is over once it has an answer. What was leased under it and is not in that answer reaches no worker: it holds a place under its
// queue's limit until the lease ends, and has then cost an attempt. So a claim that may have leases is answered when every shard has told.

var errNobodyTells = errors.New("no shard has a leader")

// FindLeases looks for the live leases of a claim until all shards, of which there are so many, have told; whole says that they have. A shard
// that stays away does not stop the others: it is waited for for 3 s from when any tells, or a third of a found lease if that is less. The error,
// if none tells for 3 s, look fails or ctx ends, is an ambiguous rpc.Unavailable: the claim is to be made again.
func FindLeases(
	ctx context.Context, shards int, look func() (*clusterv1.HeldResponse, error),
) (leases []*storagev1.Execution, whole bool, err error) {
	until, anyTold := time.Now().Add(heldPatience), false
	for pause := heldFirstPause; ; pause = min(2*pause, heldMaxPause) {
		found, err := look()
		if err != nil {
			return nil, false, stillOpen(err)
		}
		slices.Sort(found.Shards)
		told, now := len(slices.Compact(found.Shards)), time.Now()
		if told >= shards {
			return distinct(found.Executions), true, nil
		}
		if told > 0 && !anyTold {
			until = now.Add(heldPatience)
		}
		anyTold, leases = told > 0, distinct(append(found.Executions, leases...)) // who has told may miss a look
		for _, e := range leases {
			if third := now.Add(time.Duration(e.LeaseLengthMs) * time.Millisecond / 3); third.Before(until) {
				until = third
			}
		}
		switch {
		case now.Before(until):
		case anyTold:
			return leases, false, nil
		default:
			return nil, false, stillOpen(errNobodyTells)
		}
		select {
		case <-ctx.Done():
			return nil, false, stillOpen(context.Cause(ctx))
		case <-time.After(pause):
		}
	}
}

// stillOpen tells the worker to keep its claim.
func stillOpen(why error) error {
	return &rpc.Unavailable{Reason: "the leases of this claim are not known yet: " + why.Error(), RetryAfter: retryAfter, Ambiguous: true}
}

// distinct leaves out the leases that have come before.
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

// held asks every leader that can be asked for the live leases of the claim, all at once.
func (f *filling) held() (*clusterv1.HeldResponse, error) {
	p := f.p
	if p.cutOff() {
		return nil, errCutOff
	}
	leases, shards, err := p.local.Held(f.req.ClaimID)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, store := range f.others() {
		asking.Go(func() {
			found, err := p.heldAt(f.ctx, store, p.via(store), f.req.ClaimID)
			if err != nil {
				p.log.Debug("leases of a claim not asked for", slog.String("store", store), slog.Any("error", err))
				return
			}
			mu.Lock()
			defer mu.Unlock()
			leases, shards = append(leases, found.Executions...), append(shards, found.Shards...)
		})
	}
	asking.Wait()
	return &clusterv1.HeldResponse{Executions: leases, Shards: shards}, f.ctx.Err()
}

// recall takes the leases that earlier calls of the claim have left.
func (f *filling) recall() error {
	shards := f.p.cfg.Shards
	if f.req.FirstTry {
		// It may have been sent again as it was, by a proxy. Few are, and the others are not to wait for a shard.
		shards = 0
		if !f.p.claims.maybeRetried(f.req.ClaimID, time.Now()) && !f.p.router.disturbedWithin(claimMemory) || f.alone(f.others()) {
			return nil
		}
	}
	leases, _, err := FindLeases(f.ctx, shards, f.held)
	f.add(leases)
	return err
}

// settle takes what was leased by a leader that did not answer, or did not live to know.
func (f *filling) settle() error {
	leases, whole, err := FindLeases(f.ctx, f.p.cfg.Shards, f.held)
	f.add(leases)
	if err == nil && !whole && len(f.got) == 0 {
		return f.doubt // "nothing" might be wrong, and a retry of the claim looks again
	}
	return err
}

// add takes leases that were found, each once, as far as they are lacking.
func (f *filling) add(leases []*storagev1.Execution) {
	all := distinct(append(f.got, leases...))
	f.got = all[:min(len(all), f.req.Max)]
}
