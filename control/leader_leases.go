package control

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// The delay before a failed lease request is retried starts at keeperRetry and doubles up to keeperRetryMax.
	keeperRetry    = 100 * time.Millisecond
	keeperRetryMax = time.Second
)

// KeeperConfig holds the settings for NewKeeper.
type KeeperConfig struct {
	Plane Plane
	// Granted is called when the control plane has granted the lease for a leadership that has not been released. It
	// may be called again for the same epoch if the lease expired and was acquired again.
	Granted func(shard uint32, epoch uint64)
	// Superseded is called when the control plane holds a record that this store's leadership must exceed: a higher
	// epoch, from this store or another, or the same epoch from another store.
	Superseded func(shard uint32, conflict LeaderRecord)
	Logger     *slog.Logger
}

// Keeper manages the leader leases of the shards that this store leads. It requests them in batches, retries while the
// control plane is unavailable, acquires expired leases again, and reports a higher epoch immediately.
//
// Its methods are safe for concurrent use. Both callbacks run on Run's goroutines, and must neither block nor call the
// plane.
type Keeper struct {
	cfg  KeeperConfig
	wake chan struct{}

	mu sync.Mutex
	// Guarded by mu. wanted maps each shard whose lease to hold to its epoch. pending is the subset still to be
	// requested.
	wanted  map[uint32]uint64
	pending map[uint32]uint64
}

// NewKeeper returns a Keeper that holds no leases. Call Run to start it.
func NewKeeper(cfg KeeperConfig) *Keeper {
	return &Keeper{
		cfg:     cfg,
		wake:    make(chan struct{}, 1),
		wanted:  map[uint32]uint64{},
		pending: map[uint32]uint64{},
	}
}

// Acquire requests the lease for shard, which this store now leads at epoch. It never blocks.
func (k *Keeper) Acquire(shard uint32, epoch uint64) {
	k.mu.Lock()
	k.wanted[shard], k.pending[shard] = epoch, epoch
	k.mu.Unlock()
	k.poke()
}

// Release records that this store no longer leads shard. The lease remains until it expires or a higher epoch replaces
// it.
func (k *Keeper) Release(shard uint32) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.wanted, shard)
	delete(k.pending, shard)
}

func (k *Keeper) poke() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Run requests leases and watches the leader records until ctx ends, and then returns nil.
func (k *Keeper) Run(ctx context.Context) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error { return k.cfg.Plane.WatchLeaders(groupCtx, k.observe) })
	group.Go(func() error { return k.requestLoop(groupCtx) })
	err := group.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("keep leader leases: %w", err)
}

// requestLoop sends the pending claims, one request at a time, so that claims arriving meanwhile form the next batch.
func (k *Keeper) requestLoop(ctx context.Context) error {
	pause := keeperRetry
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-k.wake:
		}
		claims := k.takePending()
		if len(claims) == 0 {
			continue
		}
		grants, err := k.cfg.Plane.AcquireLeaders(ctx, claims)
		if err == nil {
			pause = keeperRetry
			for _, g := range grants {
				k.handleGrant(g)
			}
			continue
		}
		k.cfg.Logger.Debug("leader leases not acquired", "shards", len(claims), "error", err)
		k.putBack(claims)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
		pause = min(2*pause, keeperRetryMax)
		k.poke()
	}
}

func (k *Keeper) takePending() []LeaderClaim {
	k.mu.Lock()
	defer k.mu.Unlock()
	claims := make([]LeaderClaim, 0, len(k.pending))
	for _, shard := range slices.Sorted(maps.Keys(k.pending)) {
		claims = append(claims, LeaderClaim{Shard: shard, Epoch: k.pending[shard]})
	}
	clear(k.pending)
	return claims
}

// putBack marks the claims that are still wanted as pending again.
func (k *Keeper) putBack(claims []LeaderClaim) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range claims {
		if k.wanted[c.Shard] == c.Epoch {
			k.pending[c.Shard] = c.Epoch
		}
	}
}

func (k *Keeper) handleGrant(g LeaderGrant) {
	k.mu.Lock()
	wanted := k.wanted[g.Shard] == g.Epoch
	if wanted && !g.Held {
		delete(k.wanted, g.Shard)
	}
	k.mu.Unlock()
	switch {
	case !wanted:
	case g.Held:
		k.cfg.Granted(g.Shard, g.Epoch)
	default:
		k.cfg.Superseded(g.Shard, g.Standing)
	}
}

// observe handles a change of a leader record. An expired lease is requested again, and a higher epoch supersedes
// ours.
func (k *Keeper) observe(r LeaderRecord) {
	k.mu.Lock()
	epoch, wanted := k.wanted[r.Shard]
	lapsed := wanted && r.Epoch == 0
	superseded := wanted && r.Epoch > epoch
	if lapsed {
		k.pending[r.Shard] = epoch
	}
	if superseded {
		delete(k.wanted, r.Shard)
		delete(k.pending, r.Shard)
	}
	k.mu.Unlock()
	if lapsed {
		k.poke()
	}
	if superseded {
		k.cfg.Superseded(r.Shard, r)
	}
}
