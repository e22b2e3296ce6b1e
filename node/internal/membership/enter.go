package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/placement"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// controlTimeout limits a single node's calls to the control plane at its start.
	controlTimeout = 20 * time.Second
	// beatInterval is how often the replica loop must show that it is running to keep the store's lease.
	beatInterval = 2 * time.Second
)

// Enter registers the store with the control plane and starts renewing its lease. At the first start it also creates the replicas
// and sets the slot map.
func (m *Member) Enter(ctx context.Context) error {
	if m.cfg.Clustered() {
		return m.enterCluster(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	if m.deps.Local.Map == nil {
		if err := m.bootstrap(ctx, []string{m.dir.Ident().StoreUUID}); err != nil {
			return fmt.Errorf("form cluster: %w", err)
		}
		placed, err := m.plane.Map(ctx)
		if err != nil {
			return fmt.Errorf("form cluster: %w", err)
		}
		if err := m.makeReplicas(placed); err != nil {
			return err
		}
	} else if err := maintenance.RestoreControlPlane(ctx, m.plane, m.deps.Local, m.dir.Ident().ClusterID, m.logger.With("directory", m.dir.EtcdDir())); err != nil {
		return err
	}
	if err := m.register(ctx); err != nil {
		return err
	}
	m.startSession()
	return nil
}

// bootstrap creates the cluster on stores, unless it exists.
func (m *Member) bootstrap(ctx context.Context, stores []string) error {
	return m.plane.Bootstrap(ctx, control.Seed{ClusterID: m.dir.Ident().ClusterID, Shards: m.cfg.Shards, AutoSplit: m.cfg.AutoSplit, Stores: stores})
}

// beat renews the store's lease for as long as the replica loop makes progress.
func (m *Member) beat(ctx context.Context) error {
	for running := true; running; running = loop.NextTick(ctx, beatInterval) {
		if err := m.deps.Alive(ctx); err != nil {
			return err
		}
		m.plane.Beat()
	}
	return nil
}

// formEvery is how often a starting node retries its registration and checks whether the cluster's shards exist.
const formEvery = 100 * time.Millisecond

// zonesWait is how long a node with a locality waits for all of --peers to register before it creates the shards on fewer nodes.
const zonesWait = 20 * time.Second

// enterCluster is Enter for a node with peers. It registers the store and, if the store has no slot map yet, waits for the
// cluster's.
func (m *Member) enterCluster(ctx context.Context) error {
	m.deps.Work.Start("etcd", m.followRole)
	m.deps.Work.Start("regions", m.followRegions)
	m.deps.WaitFor("the control plane")
	if m.guard.startsDetached {
		return m.enterDetached(ctx)
	}
	if err := whileUnavailable(ctx, m.establishRegions); err != nil {
		return err
	}
	if err := whileUnavailable(ctx, m.register); err != nil {
		return err
	}
	if err := whileUnavailable(ctx, m.resumeRegions); err != nil {
		return err
	}
	m.registered.Store(true)
	m.startSession()
	if err := whileUnavailable(ctx, m.awaitOldNodes); err != nil {
		return err
	}
	if m.deps.Local.Map != nil {
		return whileUnavailable(ctx, m.registerShards)
	}
	placed, err := m.awaitMap(ctx)
	if err != nil {
		return err
	}
	return m.makeReplicas(placed)
}

// whileUnavailable repeats step for as long as it finds the control plane unavailable.
func whileUnavailable(ctx context.Context, step func(context.Context) error) error {
	for {
		if err := step(ctx); !errors.Is(err, control.ErrUnavailable) {
			return err
		}
		if err := loop.Sleep(ctx, formEvery); err != nil {
			return err
		}
	}
}

// startSession starts the goroutines that maintain the store's lease.
func (m *Member) startSession() {
	m.deps.Work.Start("control plane", m.plane.Run)
	m.deps.Work.Start("heartbeat", m.beat)
}

func (m *Member) register(ctx context.Context) error {
	if err := m.checkHolding(ctx, m.holding()); err != nil {
		return fmt.Errorf("data directory %s: %w", m.dir, err)
	}
	ident := m.dir.Ident()
	reg, err := m.plane.Register(ctx, control.Store{
		ClusterID: ident.ClusterID, UUID: ident.StoreUUID, Name: m.cfg.Name, Addr: m.cfg.Address, Boots: ident.Boots, BootID: ident.BootID,
		Level: supportedLevel(), Locality: m.cfg.Locality,
	})
	if refusal := m.guard.RefuseIfRolledBack(err); refusal != nil {
		return fmt.Errorf("data directory %s: %w", m.dir, refusal)
	}
	if err != nil {
		return fmt.Errorf("register store: %w", err)
	}
	m.nodeID.Store(reg.NodeID)
	return nil
}

// awaitMap waits until the cluster has a slot map and returns it. A node started with --peers creates the map once there are as
// many live stores as a shard has replicas. If several nodes try, the first one wins. The first nodes to register may share a zone,
// so a node with a locality gives the others zonesWait to follow.
func (m *Member) awaitMap(ctx context.Context) (*control.Map, error) {
	for began := time.Now(); ; {
		need := min(control.MaxReplicas, len(m.cfg.Peers))
		if m.cfg.Locality != (control.Locality{}) && time.Since(began) < zonesWait {
			need = len(m.cfg.Peers)
		}
		placed, err := m.plane.Map(ctx)
		if err == nil {
			return placed, nil
		}
		if !errors.Is(err, control.ErrNoMap) && !errors.Is(err, control.ErrUnavailable) {
			return nil, fmt.Errorf("form cluster: %w", err)
		}
		stores, err := m.plane.Stores(ctx)
		var live []control.StoreRecord
		for _, s := range stores {
			if s.Live && s.State == control.StoreUp {
				live = append(live, s)
			}
		}
		var home []control.StoreRecord
		if err == nil {
			home, err = m.inHome(ctx, live)
		}
		reason := fmt.Sprintf("the cluster's shards, which are created when %d nodes are running (now %d)", need, len(live))
		if err == nil && len(home) < len(live) {
			reason += fmt.Sprintf(", %d of them in the home region (now %d)", control.MaxReplicas, len(home))
		}
		m.deps.WaitFor(reason)
		if err == nil && need > 0 && len(live) >= need && len(home) >= min(need, control.MaxReplicas) {
			err = m.bootstrap(ctx, placement.SeedStores(home))
			if err == nil {
				continue
			}
		}
		if err != nil && !errors.Is(err, control.ErrUnavailable) {
			return nil, fmt.Errorf("form cluster: %w", err)
		}
		if err := loop.Sleep(ctx, formEvery); err != nil {
			return nil, err
		}
	}
}

// makeReplicas writes the initial rows of the shards that were placed on this store when the cluster was formed, and saves the
// slot map. It skips replicas that an interrupted attempt has already created. Replicas that are assigned later are created by
// placement.
func (m *Member) makeReplicas(placed *control.Map) error {
	slots, err := placed.ShardMap()
	if err != nil {
		return fmt.Errorf("form cluster: %w", err)
	}
	var seeds []replica.Seed
	for _, shard := range placed.Shards {
		seed, ok := seedOf(shard, m.dir.Ident().StoreUUID)
		if !ok || !slots.First().Has(shard.ID) { // a child of a split never starts empty
			continue
		}
		_, exists, err := replica.Load(m.deps.Local.Engine, shard.ID)
		if err != nil {
			return err
		}
		if !exists {
			seeds = append(seeds, seed)
		}
	}
	if len(seeds) > 0 {
		if err := hosted.SaveFounding(m.deps.Local.Engine, true); err != nil {
			return err
		}
	}
	if err := replica.Bootstrap(m.deps.Local.Engine, seeds); err != nil {
		return err
	}
	if err := hosted.SaveMap(m.deps.Local.Engine, slots); err != nil {
		return err
	}
	m.deps.Local.Map = shard.NewLiveMap(slots)
	return nil
}

// seedOf returns the initial state of the shard's replica on a store. It reports false if the store has no replica of the shard,
// or if the shard's placement has changed since the cluster was formed.
func seedOf(shard control.Shard, store string) (replica.Seed, bool) {
	seed := replica.Seed{Shard: shard.ID}
	for _, r := range shard.Replicas {
		seed.Voters = append(seed.Voters, r.RID)
		if r.Store == store {
			seed.ID = r.RID
		}
	}
	return seed, shard.Gen == 1 && seed.ID != 0
}
