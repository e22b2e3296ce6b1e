package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
)

const (
	// placementRetry is the pause after a step that did not get through, and how often everything is compared anew whatever
	// was heard.
	placementRetry = time.Second
	placementEvery = 5 * time.Second
)

// Placement makes this store's replicas what the control plane wants, and tells it how the groups led here are.
type Placement struct {
	local  *hosted.Shards
	peers  *Peers
	plane  control.Plane
	logger *slog.Logger
	fatal  func(error)
	wake   loop.Signal

	mu sync.Mutex
	// Guarded by mu: shards as they are wanted and as they are; what the leaders here have come to and not yet told.
	wanted    map[uint32]control.Shard
	actual    map[uint32]control.Actual
	unpublish map[uint32]control.Actual
	storesDue bool
	// applied is the generation the replicas were last told of; of run only.
	applied map[uint32]uint64
}

// NewPlacement returns a Placement that knows nothing until it runs. fatal reports a failure of the store and does not return.
func NewPlacement(local *hosted.Shards, peers *Peers, plane control.Plane, logger *slog.Logger, fatal func(error)) *Placement {
	return &Placement{
		local: local, peers: peers, plane: plane, logger: logger, fatal: fatal,
		wake: loop.NewSignal(), storesDue: true, wanted: map[uint32]control.Shard{},
		actual: map[uint32]control.Actual{}, unpublish: map[uint32]control.Actual{}, applied: map[uint32]uint64{},
	}
}

// note changes what is known, and has run look.
func (p *Placement) note(change func()) {
	p.mu.Lock()
	change()
	p.mu.Unlock()
	p.wake.Notify()
}

// Changed is told by the replicas that a group led here is as wanted.
func (p *Placement) Changed(shard uint32, term, gen uint64, conf replica.Conf) {
	p.note(func() {
		want := p.wanted[shard]
		want.ID = shard
		p.unpublish[shard] = control.ActualOf(want, p.actual[shard], term, gen, conf.Voters, conf.Learners)
	})
}

// Run follows the control plane until ctx ends.
func (p *Placement) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		return p.plane.WatchShards(ctx, func(s control.Shard) { p.note(func() { p.wanted[s.ID] = s }) })
	})
	group.Go(func() error {
		return p.plane.WatchActual(ctx, func(a control.Actual) { p.note(func() { p.actual[a.Shard] = a }) })
	})
	group.Go(func() error {
		return p.plane.WatchStores(ctx, func() { p.note(func() { p.storesDue = true }) })
	})
	group.Go(func() error { return p.follow(ctx) })
	if err := group.Wait(); ctx.Err() == nil {
		return fmt.Errorf("follow placement: %w", err)
	}
	return nil
}

func (p *Placement) follow(ctx context.Context) error {
	tick := time.NewTicker(placementEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-p.wake:
		case <-tick.C:
		}
		steps := []error{p.learnStores(ctx), p.reconcile(ctx), p.publish(ctx)}
		err := errors.Join(steps...)
		if err == nil || ctx.Err() != nil {
			continue
		}
		if errors.Is(err, control.ErrStoreGone) {
			return fmt.Errorf("%w: start the node with an empty data directory if it is to come back", err)
		}
		if err := besidesUnavailable(steps); err != nil {
			p.logger.Warn("placement waits", "error", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(placementRetry):
			p.wake.Notify()
		}
	}
}

// besidesUnavailable joins those errors that are not about a control plane that is away: that has an alarm of its own.
func besidesUnavailable(errs []error) error {
	return errors.Join(slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, control.ErrUnavailable) })...)
}

// learnStores asks for the stores if they may have changed.
func (p *Placement) learnStores(ctx context.Context) error {
	p.mu.Lock()
	due := p.storesDue
	p.storesDue = false
	p.mu.Unlock()
	if !due {
		return nil
	}
	stores, err := p.plane.Stores(ctx)
	if err != nil {
		p.mu.Lock()
		p.storesDue = true
		p.mu.Unlock()
		return err
	}
	for _, s := range stores {
		if s.UUID == p.local.Store && s.State == control.StoreGone {
			return control.ErrStoreGone
		}
	}
	p.peers.Set(stores)
	if err := saveStores(p.local.Engine, stores); err != nil {
		p.fatal(fmt.Errorf("save the addresses of stores: %w", err))
	}
	return nil
}

// reconcile makes the replicas of this store those that are wanted.
func (p *Placement) reconcile(ctx context.Context) error {
	p.mu.Lock()
	wanted, actual := maps.Clone(p.wanted), maps.Clone(p.actual)
	p.mu.Unlock()
	var errs []error
	for _, shard := range slices.Sorted(maps.Keys(wanted)) {
		if err := p.reconcileShard(ctx, wanted[shard], actual[shard]); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (p *Placement) reconcileShard(ctx context.Context, want control.Shard, is control.Actual) error {
	current, _ := p.local.Host.StatusOf(want.ID)
	duty := control.DutyOf(want, is, p.local.Store, current.ReplicaID, current.Gen)
	if duty.Remove {
		p.logger.Info("replica is not wanted any more and is removed", "shard", want.ID, "replica", current.ReplicaID)
		delete(p.applied, want.ID)
		if err := p.local.Host.Remove(ctx, want.ID); err != nil {
			return fmt.Errorf("remove replica of shard %d: %w", want.ID, err)
		}
	}
	if duty.Add != 0 {
		if err := p.add(ctx, want.ID, duty.Add, want.Gen); err != nil {
			return err
		}
		delete(p.applied, want.ID)
	}
	if duty.Stands && p.applied[want.ID] < want.Gen {
		w := replica.Wanted{Gen: want.Gen}
		for _, r := range want.Replicas {
			w.Replicas = append(w.Replicas, replica.Placed{ID: r.RID, Store: r.Store})
		}
		p.local.Host.Want(want.ID, w)
		p.applied[want.ID] = want.Gen
	}
	return nil
}

// add makes an empty replica, which its group's leader fills.
func (p *Placement) add(ctx context.Context, shard uint32, id, gen uint64) error {
	err := replica.CreateLearner(p.local.Engine, shard, id, gen)
	if err != nil && !errors.Is(err, replica.ErrReplicaStands) {
		return err
	}
	state, ok, err := replica.Load(p.local.Engine, shard)
	if err != nil {
		return err
	}
	if !ok || state.ID != id {
		return fmt.Errorf("add replica %d of shard %d: another one stands here still", id, shard)
	}
	if err := p.local.Host.Add(ctx, state); err != nil && !errors.Is(err, replica.ErrReplicaStands) {
		return err
	}
	p.logger.Info("replica made", "shard", shard, "replica", id)
	return nil
}

// publish tells how the groups led here are.
func (p *Placement) publish(ctx context.Context) error {
	p.mu.Lock()
	var actuals []control.Actual
	for _, shard := range slices.Sorted(maps.Keys(p.unpublish)) {
		actuals = append(actuals, p.unpublish[shard])
	}
	p.mu.Unlock()
	if len(actuals) == 0 {
		return nil
	}
	if _, err := p.plane.PublishShards(ctx, actuals); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range actuals {
		if now := p.unpublish[a.Shard]; now.Epoch == a.Epoch && now.Gen == a.Gen {
			delete(p.unpublish, a.Shard)
		}
	}
	return nil
}

// ReplicaCounts counts those that stores are to have.
func (p *Placement) ReplicaCounts() map[string]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	count := map[string]int{}
	for _, s := range p.wanted {
		for _, r := range s.Replicas {
			count[r.Store]++
		}
	}
	return count
}

// Stores are those of a group's replicas by their ids, as far as they are known.
func (p *Placement) Stores(shard uint32) map[uint64]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := map[uint64]string{}
	for _, list := range [][]control.Replica{p.actual[shard].Voters, p.actual[shard].Learners, p.wanted[shard].Replicas} {
		for _, r := range list {
			if r.Store != "" {
				at[r.RID] = r.Store
			}
		}
	}
	return at
}

// Voters are a replica's voters with their stores, as far as these are known.
func (p *Placement) Voters(s replica.Status) (voters []control.Replica) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, list := range [][]control.Replica{p.actual[s.Shard].Voters, p.wanted[s.Shard].Replicas} {
		for _, r := range list {
			if r.Store != "" && slices.Contains(s.Conf.Voters, r.RID) {
				voters = append(voters, r)
			}
		}
	}
	return voters
}

// ReplicaStores is Stores for a group that has a replica on this node.
func (p *Placement) ReplicaStores(s replica.Status) map[uint64]string {
	stores := p.Stores(s.Shard)
	stores[s.ReplicaID] = p.local.Store
	return stores
}
