// Package admission decides whether a node accepts new work. It sheds the lowest priorities when jobs fire late or a queue's backlog is too
// old, enforces the quotas of tenants, limits the intake of a node that is overrun, and rejects new work for the shards on a nearly full
// disk. It also limits the rate of calls. Accepted work is never dropped.
//
// Each node measures the shards that it leads and broadcasts the result, so any node can decide for any shard. A Controller is safe
// for concurrent use.
package admission

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// startingRetryAfter is the retry hint for work that arrives before the usage of tenants is known.
const startingRetryAfter = 100 * time.Millisecond

// Config is what New needs. All fields are required.
type Config struct {
	// Node is this node's name.
	Node     string
	Local    *hosted.Shards
	Leaders  *cluster.Leaders
	Gossip   *cluster.Gossip
	Proposer shard.Proposer
	// Tenants reads the settings of all tenants from the control plane.
	Tenants func(context.Context) ([]*storagev1.TenantSettings, error)
	// Clustered is true if other nodes may lead shards. VirtualClock turns load shedding off, because nobody waits in virtual time.
	Clustered, VirtualClock bool
	Logger                  *slog.Logger
}

// Controller implements backend.Admitter. The API's handlers call Admit and TakeQuota before they propose new work. The replica loop
// keeps the controller current through Established, Applied and SteppedDown, and the gossip loop exchanges its measurements with
// other nodes.
type Controller struct {
	Config
	pressure *pressure
	quotas   *quotas
	disks    *disks
	// lastUsage is the list that usageState sent last. Only the gossip loop uses it.
	lastUsage []*clusterv1.MeteredTenant
}

// New returns a controller and registers its messages with cfg.Gossip. The caller must run CountUsage, and in a cluster AwaitPeerUsage.
func New(cfg Config) *Controller {
	c := &Controller{Config: cfg, pressure: newPressure(), quotas: newQuotas(cfg.Local, cfg.Clustered)}
	c.quotas.leaderOf = cfg.Leaders.Of
	c.disks = newDisks(cfg.Node, cfg.Local.Map, func(shard uint32) bool {
		_, ok := cfg.Local.Host.StatusOf(shard)
		return ok && !cfg.Gossip.Peers().IsStandby(cfg.Local.Store) // a standby's full disk must not stop the home
	})
	cfg.Gossip.Publish(cluster.Topic{Kind: cluster.KindLowDisk, Period: pressureEvery, State: c.disks.state, OnDemand: true})
	cfg.Gossip.Subscribe(cluster.KindLowDisk, c.disks.receive)
	if !cfg.VirtualClock {
		cfg.Gossip.Publish(cluster.Topic{Kind: cluster.KindShedLevels, Period: pressureEvery, State: c.shedState})
	}
	cfg.Gossip.Subscribe(cluster.KindShedLevels, func(from string, payload []byte) error {
		levels, err := decodeShedLevels(payload)
		if err == nil {
			c.pressure.learn(from, levels, time.Now())
		}
		return err
	})
	cfg.Gossip.Publish(cluster.Topic{Kind: cluster.KindQuotas, Period: quotasEvery, State: c.usageState})
	cfg.Gossip.Subscribe(cluster.KindQuotas, func(from string, payload []byte) error {
		usage := &clusterv1.MeteredTenants{}
		err := codec.Unmarshal(payload, usage)
		if err == nil {
			c.quotas.learn(from, usage, time.Now())
		}
		return err
	})
	return c
}

func newQuotas(local *hosted.Shards, clustered bool) *quotas {
	q := &quotas{
		self: local.Store, uncounted: loop.NewSignal(), shards: local.Map, began: time.Now(),
		read: func(shard uint32) (refs []result.UsageRef, err error) {
			err = local.Snapshot(shard, func(r rows.Reader) error {
				permits.ScanUsage(r, func(ref result.UsageRef) { refs = append(refs, ref) })
				return nil
			})
			return refs, err
		},
		dueTimers: func(tenant string) int64 { return local.Dispatcher.Due().TimersOf(tenant) },
		unread:    map[uint32]uint64{}, led: map[uint32]map[string]result.UsageRef{}, reported: map[string]map[string]*reportedUsage{},
		taken: map[string]*reservation{}, maybeUncounted: map[shardTenant]bool{},
	}
	q.partial.Store(!clustered)
	q.awaitingPeers.Store(clustered)
	return q
}

// Admit returns nil if new work of this priority may be proposed to the shard.
func (c *Controller) Admit(shardID uint32, queue string, priority uint32) error {
	if c.Starting() {
		return &shard.Unavailable{Reason: "the node is starting", RetryAfter: startingRetryAfter}
	}
	if !c.pressure.any.Load() {
		return nil
	}
	return c.pressure.admit(c.Leaders.Of(shardID), queue, int(priority), time.Now())
}

// Starting reports whether the usage of tenants is still too incomplete to enforce their quotas.
func (c *Controller) Starting() bool { return c.quotas.starting() }

// shedState measures this node's shed levels, applies them locally, and returns them for the gossip loop to broadcast.
func (c *Controller) shedState() (messages [][]byte, empty bool, err error) {
	levels, err := c.shedLevels()
	switch {
	case errors.Is(err, store.ErrReplaced): // a shard has moved away during the measurement
		return nil, false, nil
	case err != nil:
		return nil, false, err
	}
	c.pressure.learn(c.Local.Store, levels, time.Now())
	return [][]byte{levels.encode()}, levels.none(), nil
}

// Established is called on the replica loop when this node begins to serve a shard.
func (c *Controller) Established(shard uint32, epoch uint64) {
	c.quotas.established(shard, epoch)
	c.pressure.boundsUnknown.Store(true)
}

// Applied is called on the replica loop for each log entry of a shard that this node leads.
func (c *Controller) Applied(shard uint32, effects *result.Effects) {
	c.pressure.settingsChanged(effects.Settings)
	c.quotas.applied(shard, effects.Usage)
}

// SteppedDown is called on the replica loop when this node no longer leads a shard.
func (c *Controller) SteppedDown(shard uint32) {
	c.pressure.boundsUnknown.Store(true) // they may have been read from this shard while it lagged
	if split := rows.SealOf(store.NewReader(c.Local.Engine, shard)); split != nil {
		c.quotas.sealed(split)
		return
	}
	c.quotas.steppedDown(shard)
}

// Stats is what the metrics report about admission.
type Stats struct {
	// FiringLag is the age of the oldest overdue timer in the shards that this node leads.
	FiringLag time.Duration
	// RejectedByLag, RejectedByAge, RejectedByQuota and RejectedByDisk count rejected submissions by cause.
	RejectedByLag, RejectedByAge, RejectedByQuota, RejectedByDisk uint64
}

// Stats returns the current figures.
func (c *Controller) Stats() Stats {
	return Stats{
		FiringLag:     time.Duration(c.pressure.lagMS.Load()) * time.Millisecond,
		RejectedByLag: c.pressure.refusedLag.Load(), RejectedByAge: c.pressure.refusedAge.Load(), RejectedByQuota: c.quotas.refused.Load(),
		RejectedByDisk: c.disks.refused.Load(),
	}
}
