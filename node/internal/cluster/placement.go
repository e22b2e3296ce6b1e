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

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/placement"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
)

const (
	// placementRetry is the delay after a failed step. placementEvery is how often everything is reconciled even if no change was
	// reported.
	placementRetry = time.Second
	placementEvery = 5 * time.Second
)

// Placement creates and removes this store's replicas to match the placement in the control plane, and publishes the actual
// membership of the raft groups that this node leads. It also keeps Peers up to date. Run does the work on one goroutine, and
// the other methods are safe for concurrent use.
type Placement struct {
	local  *hosted.Shards
	peers  *Peers
	plane  control.Plane
	logger *slog.Logger
	fatal  func(error)
	wake   loop.Signal
	// changing is held while replicas are created or removed, so that no child is created while its parent is being removed.
	changing sync.Mutex
	// detached holds the obsolete parents that are kept until their descendants have rows. changing guards it.
	detached map[uint32]bool

	mu sync.Mutex
	// mu guards the next four fields. desired and actual mirror the control plane, but keep the shards that have been split.
	// unpublished holds the memberships that leaders
	// on this node have reached but not yet published. storesDue means that the list of stores must be read again.
	desired     map[uint32]control.Shard
	actual      map[uint32]control.Actual
	unpublished map[uint32]control.Actual
	storesDue   bool
	// remembered is the placement before this start. It only locates replicas until the control plane responds.
	remembered []control.Shard
	// applied holds the generation last passed to each replica. Only Run uses it.
	applied map[uint32]uint64
}

// NewPlacement returns a Placement that is empty until it runs. fatal reports a failure of the store and does not return.
func NewPlacement(local *hosted.Shards, peers *Peers, plane control.Plane, logger *slog.Logger, fatal func(error)) *Placement {
	return &Placement{
		local: local, peers: peers, plane: plane, logger: logger, fatal: fatal,
		wake: loop.NewSignal(), detached: map[uint32]bool{}, storesDue: true, desired: map[uint32]control.Shard{},
		actual: map[uint32]control.Actual{}, unpublished: map[uint32]control.Actual{}, applied: map[uint32]uint64{},
	}
}

// update calls change with mu held, and wakes Run.
func (p *Placement) update(change func()) {
	p.mu.Lock()
	change()
	p.mu.Unlock()
	p.wake.Notify()
}

// Changed records that a raft group led by this node has reached its desired membership. The replica loop calls it.
func (p *Placement) Changed(shard uint32, term, gen uint64, conf replica.Conf) {
	p.update(func() {
		want := p.desired[shard]
		want.ID = shard
		p.unpublished[shard] = placement.ActualOf(want, p.actual[shard], term, gen, conf.Voters, conf.Learners)
	})
}

// Run follows the control plane until parent ends, a watch fails or this store is removed from the cluster. A removal is not an
// error here, because that would stop the node while the control plane may still need its vote. Package membership stops it later.
func (p *Placement) Run(parent context.Context) error {
	group, ctx := errgroup.WithContext(parent)
	group.Go(func() error {
		return p.plane.WatchShards(ctx, func(s control.Shard) { p.update(func() { p.desired[s.ID] = s }) })
	})
	group.Go(func() error {
		return p.plane.WatchActual(ctx, func(a control.Actual) { p.update(func() { p.actual[a.Shard] = a }) })
	})
	group.Go(func() error {
		return p.plane.WatchStores(ctx, func() { p.update(func() { p.storesDue = true }) })
	})
	group.Go(func() error { return p.follow(ctx) })
	if err := group.Wait(); parent.Err() == nil && !errors.Is(err, control.ErrStoreGone) {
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
		steps := []error{p.refreshStores(ctx), p.reconcile(ctx), p.publish(ctx)}
		err := errors.Join(steps...)
		if err == nil || ctx.Err() != nil {
			continue
		}
		if errors.Is(err, control.ErrStoreGone) {
			return err
		}
		if err := exceptUnavailable(steps); err != nil {
			p.logger.Warn("cannot apply the replica placement; retrying", "error", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(placementRetry):
			p.wake.Notify()
		}
	}
}

// exceptUnavailable joins all errors except those of an unavailable control plane, which has its own alarm.
func exceptUnavailable(errs []error) error {
	return errors.Join(slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, control.ErrUnavailable) })...)
}

// refreshStores reads the list of stores if it may have changed.
func (p *Placement) refreshStores(ctx context.Context) error {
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
	if err := SaveStores(p.local.Engine, stores); err != nil {
		p.fatal(fmt.Errorf("save the addresses of stores: %w", err))
	}
	return nil
}

// reconcile brings this store's replicas in line with the desired placement.
func (p *Placement) reconcile(ctx context.Context) error {
	p.mu.Lock()
	desired, actual := maps.Clone(p.desired), maps.Clone(p.actual)
	p.mu.Unlock()
	p.changing.Lock()
	defer p.changing.Unlock()
	var errs []error
	for _, shard := range slices.Sorted(maps.Keys(desired)) {
		if err := p.reconcileShard(ctx, desired[shard], actual[shard]); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (p *Placement) reconcileShard(ctx context.Context, want control.Shard, actual control.Actual) error {
	current, _ := p.local.Host.StatusOf(want.ID)
	duty := placement.DutyOf(want, actual, p.local.Store, current.ReplicaID, current.Gen)
	if duty.Remove {
		p.logger.Info("removing a replica that is no longer placed on this node", "shard", want.ID, "replica", current.ReplicaID)
		delete(p.applied, want.ID)
		if err := p.local.Host.Remove(ctx, want.ID); err != nil {
			return fmt.Errorf("remove replica of shard %d: %w", want.ID, err)
		}
	}
	if duty.Add != 0 {
		if !split.MayCreate(p.local.Map.Current(), want.ID, p.hasReplica) {
			return nil
		}
		if err := p.add(ctx, want.ID, duty.Add, want.Gen); err != nil {
			return err
		}
		delete(p.applied, want.ID)
	}
	if duty.Stands && p.applied[want.ID] < want.Gen {
		p.local.Host.Want(want.ID, replica.Wanted{Gen: want.Gen, Replicas: placed(want.Replicas), Standbys: placed(want.Standbys)})
		p.applied[want.ID] = want.Gen
	}
	return nil
}

func placed(replicas []control.Replica) (all []replica.Placed) {
	for _, r := range replicas {
		all = append(all, replica.Placed{ID: r.RID, Store: r.Store})
	}
	return all
}

func (p *Placement) hasReplica(shard uint32) bool {
	_, ok := p.local.Host.StatusOf(shard)
	return ok && !p.detached[shard]
}

// ErrParentKept means that a standby keeps a parent for now, because it lacks the rows of a descendant.
var ErrParentKept = errors.New("a shard that has been split is kept until the standbys of the new shards have their rows")

// Retire removes this store's replica, if it has one, of a parent that its children no longer need. It works without Run. After
// ErrParentKept, it must be called again.
func (p *Placement) Retire(ctx context.Context, parent uint32) error {
	p.changing.Lock()
	defer p.changing.Unlock()
	defer p.wake.Notify()
	if p.mustKeep(parent) {
		err := p.local.Host.Detach(ctx, parent)
		if err != nil && !errors.Is(err, replica.ErrSplitPending) {
			return fmt.Errorf("detach replica of shard %d: %w", parent, err)
		}
		p.detached[parent] = err == nil
		return ErrParentKept
	}
	// The loop is asked even if the status shows no replica, because the status may not show one that has just started.
	switch err := p.local.Host.Remove(ctx, parent); {
	case err == nil:
		p.logger.Info("removed the replica of a shard that has been split", "shard", parent)
	case !errors.Is(err, replica.ErrNoReplica):
		return fmt.Errorf("remove replica of shard %d: %w", parent, err)
	}
	return nil
}

func (p *Placement) mustKeep(parent uint32) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return split.Holdings{Store: p.local.Store, Map: p.local.Map.Current(), Desired: p.desired, StatusOf: func(shard uint32) replica.Status {
		s, _ := p.local.Host.StatusOf(shard)
		return s
	}}.MustKeep(parent)
}

// IsStandby reports whether a shard has a desired standby on a store.
func (p *Placement) IsStandby(shard uint32, store string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.desired[p.recordedLocked(shard)].Standbys, func(r control.Replica) bool { return r.Store == store })
}

// desiredLocked returns a shard's desired placement, or the remembered one until the control plane responds. Its ID is 0 if there is
// neither.
func (p *Placement) desiredLocked(shard uint32) control.Shard {
	if len(p.desired) == 0 {
		if i := slices.IndexFunc(p.remembered, func(s control.Shard) bool { return s.ID == shard }); i >= 0 {
			return p.remembered[i]
		}
	}
	return p.desired[shard]
}

// recordedLocked returns the shard whose records describe a shard's placement. That is an ancestor until the split is published.
func (p *Placement) recordedLocked(shard uint32) uint32 {
	if p.desiredLocked(shard).ID == 0 {
		if s, isChild := p.local.Map.Current().BirthOf(shard); isChild {
			return p.recordedLocked(s.Parent)
		}
	}
	return shard
}

// add creates an empty replica, which the leader of its group then fills.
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
		return fmt.Errorf("add replica %d of shard %d: this store still has another replica of the shard", id, shard)
	}
	if err := p.local.Host.Add(ctx, state); err != nil && !errors.Is(err, replica.ErrReplicaStands) {
		return err
	}
	p.logger.Info("replica created", "shard", shard, "replica", id)
	return nil
}

// publish writes the unpublished memberships to the control plane.
func (p *Placement) publish(ctx context.Context) error {
	p.mu.Lock()
	var actuals []control.Actual
	for _, shard := range slices.Sorted(maps.Keys(p.unpublished)) {
		actuals = append(actuals, p.unpublished[shard])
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
		if now := p.unpublished[a.Shard]; now.Epoch == a.Epoch && now.Gen == a.Gen {
			delete(p.unpublished, a.Shard)
		}
	}
	return nil
}

// ReplicaCounts returns the desired number of replicas on each store, including standbys.
func (p *Placement) ReplicaCounts() map[string]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	count := map[string]int{}
	for _, shard := range p.local.Map.Shards() {
		want := p.desiredLocked(p.recordedLocked(shard))
		for _, r := range slices.Concat(want.Replicas, want.Standbys) {
			count[r.Store]++
		}
	}
	return count
}

// Remember sets the placement that Stores uses until the control plane responds. It must be called before Run.
func (p *Placement) Remember(shards []control.Shard) { p.remembered = shards }

// Stores returns the known stores of a shard's replicas, by replica ID.
func (p *Placement) Stores(shard uint32) map[uint64]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	at, shard := map[uint64]string{}, p.recordedLocked(shard)
	for _, r := range p.knownLocked(shard) {
		if r.Store != "" {
			at[r.RID] = r.Store
		}
	}
	return at
}

// knownLocked returns a shard's published and desired replicas, most of them twice.
func (p *Placement) knownLocked(shard uint32) []control.Replica {
	want := p.desiredLocked(shard)
	return slices.Concat(p.actual[shard].Voters, p.actual[shard].Learners, want.Replicas, want.Standbys)
}

// ReplicaStores is Stores for a group that has a replica on this node.
func (p *Placement) ReplicaStores(s replica.Status) map[uint64]string {
	stores := p.Stores(s.Shard)
	stores[s.ReplicaID] = p.local.Store
	return stores
}
