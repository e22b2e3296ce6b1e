package node

import (
	"context"
	"errors"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/admission"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	"github.com/carillon-scheduler/carillon/node/tuning"
	"github.com/carillon-scheduler/carillon/shard/throughput"
	"github.com/carillon-scheduler/carillon/store"
)

// shardParts run the replicas on this node, and fire the jobs of the shards that it leads.
type shardParts struct {
	host       *replica.Host
	dispatcher *dispatch.Dispatcher
	expander   *expand.Expander
	checker    *admin.Checker
	// activity is the history behind GetThroughput.
	activity *throughput.History
}

// newShards also stores the host and the dispatcher in n.local, where the parts of earlier layers find them once they run.
func (n *Node) newShards(c *core, r routingParts, m maintenanceParts, replicas []replica.ReplicaState) (shardParts, error) {
	local := n.local
	dispatching := n.dispatchConfig(r, m)
	expanding := expand.Config{Evaluator: n.zones.Evaluator(), Pace: tuning.ExpandPace, Failed: local.CorruptRows.Observe, Logger: n.logger}
	hosting, engine := n.newHostConfig(c, r)
	c.clock.Tune(&dispatching, &expanding, &hosting)

	proposer := shardHost{local, c.clock}
	dispatcher, err := dispatch.New(dispatching, dispatchHost{proposer})
	if err != nil {
		return shardParts{}, err
	}
	local.Dispatcher = dispatcher
	expander := expand.New(expanding, expandHost{proposer})
	checker := admin.NewChecker(n.logger, n.zones.Evaluator(), local.Map, n.cfg.verifyCPUPercent())
	activity := throughput.NewHistory(local.Clock.Now())

	hosting.Listener = &shardListener{
		core: c, routingParts: r, maintenanceParts: m, expander: expander, activity: activity, logger: n.logger,
	}
	hosting.OnVerify, hosting.OnRead = checker.Enqueue, dispatcher.NoteRead
	hosting.Room = admission.Regulator(local)
	hosting.Planner = quarantinePlanner{dispatcher, local}
	host, err := replica.NewHost(hosting, engine, replicas)
	if err != nil {
		return shardParts{}, err
	}
	local.Host, checker.CopyChecked = host, host.CopyChecked
	local.Quarantine = n.newQuarantine(c)

	c.addLoop("replicas", n.runReplicas)
	c.addLoop("dispatcher", dispatcher.RunLoader)
	c.addLoop("expander", expander.Run)
	c.addLoop("replica checks", checker.Run)
	return shardParts{host: host, dispatcher: dispatcher, expander: expander, checker: checker, activity: activity}, nil
}

func (n *Node) dispatchConfig(r routingParts, m maintenanceParts) dispatch.Config {
	cfg := dispatch.Config{
		Logger: n.logger, Starved: m.permits.Starved, Tick: tuning.FireTick, SlowTick: tuning.SlowFireTick,
		MaxTimers: tuning.MaxTimers(n.cfg.DueJobsBytes), MaxReady: tuning.MaxReady(n.cfg.DueJobsBytes),
		IsAmbiguous: func(err error) bool { return errors.Is(err, replica.ErrAmbiguous) },
	}
	if n.cfg.clustered() {
		cfg.Hint = r.gateway.Hint
	}
	return cfg
}

// newHostConfig creates the parts that only the replicas use. It returns their configuration, apart from what refers to the dispatcher,
// and the engine that they write to.
func (n *Node) newHostConfig(c *core, r routingParts) (replica.HostConfig, store.Engine) {
	local := n.local
	ahead := store.NewAhead(local.Engine)
	leases := control.NewKeeper(control.KeeperConfig{
		Plane:      c.plane,
		Granted:    func(shard uint32, epoch uint64) { local.Host.LeaseHeld(shard, epoch) },
		Superseded: func(shard uint32, record control.LeaderRecord) { local.Host.HigherEpoch(shard, record.Epoch) },
		Logger:     n.logger,
	})
	c.addLoop("read-ahead", ahead.Run)
	c.addLoop("leader leases", leases.Run)
	cache := store.NewCache(n.cfg.RowCacheBytes, keys.KindReady, keys.KindLeased).WithTimerBudget(tuning.TimerCacheBytes(n.cfg.DueJobsBytes))
	cfg := replica.HostConfig{
		Config: replica.Config{
			Store:           local.Store,
			OpenMachine:     func(shard uint32, rows rows.Reader) replica.Machine { return fsm.Open(shard, rows) },
			Cache:           cache,
			LogBytes:        tuning.LogTailBytes,
			ArchiveLogBytes: n.cfg.Archive.heldLogBytes(),
			Logger:          n.logger,
			Hooks:           replicaHooks(c.metrics, r.watchdog),
			Patience:        tuning.MaxQueueDelay,
			UrgentPatience:  tuning.UrgentQueueDelay,
			ReadAhead:       ahead.Want,
		},
		Now: local.Clock.Now, Keeper: leases, StopTimeout: n.cfg.ShutdownTimeout / 3, Standstills: true, OnAdvanced: r.waits.Advanced,
		// This runs on the replica loop before the first event of the children, so that no part meets a shard that its map lacks.
		OnSealed: func(parent uint32, status replica.SplitStatus) { r.maps.Sealed(split.Of(parent, status)) },
	}
	if !n.cfg.clustered() {
		return cfg, local.Engine
	}
	cfg.LogBytes, cfg.LogTailBytes = tuning.LaggingLogBytes, tuning.LogTailBytes
	cfg.CatchUpLogBytes = uint64(n.cfg.catchUpLogBytes())
	cfg.Send, cfg.SendSnapshot, cfg.OnChanged = n.network.Transport.Send, n.network.Snapshots.Send, r.placement.Changed
	return cfg, n.lineage.Count(local.Engine)
}

// replicaHooks passes the replica loop's measurements to the metrics and the watchdog.
func replicaHooks(metrics *observe.Metrics, watchdog *cluster.Watchdog) replica.Hooks {
	hooks := metrics.Hooks()
	observeSync := hooks.Sync
	hooks.Sync = func(took time.Duration) {
		observeSync(took)
		watchdog.NoteSync(took)
	}
	return hooks
}

// runReplicas runs the replica loop until ctx ends. Any error of the loop means that the store cannot be trusted.
func (n *Node) runReplicas(ctx context.Context) error {
	err := n.local.Host.Run(ctx)
	if refusal := n.disk.RefuseIfRolledBack(err); refusal != nil {
		n.disk.Refuse(refusal)
	} else if err != nil {
		n.terminator.StorageFailed(err)
	}
	return nil
}
