package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/jobid"
	"github.com/carillon-scheduler/carillon/internal/roster"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/internal/tuning"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/admission"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/connectors"
	"github.com/carillon-scheduler/carillon/node/internal/diskspace"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/node/internal/region"
	"github.com/carillon-scheduler/carillon/node/internal/splitter"
	"github.com/carillon-scheduler/carillon/node/internal/standby"
	"github.com/carillon-scheduler/carillon/node/internal/timecontrol"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/rpc"
	"github.com/carillon-scheduler/carillon/store"
)

// services are the parts of a serving node. assemble creates them all before any of them runs, so callbacks between them may refer
// to parts that are created later.
type services struct {
	local   *hosted.Shards
	plane   control.Plane
	records control.RecordPlane
	alarms  *alarm.Board
	metrics *observe.Metrics
	clock   timecontrol.Keeper
	work    *timecontrol.Work

	gossip     *cluster.Gossip
	maps       *cluster.Maps
	leaders    *cluster.Leaders
	isolation  *cluster.Isolation
	stalls     *cluster.StalledDisks
	watchdog   *cluster.Watchdog
	placement  *cluster.Placement
	transfers  *cluster.Transfers
	controller *control.Controller
	gateway    *gateway.Gateway
	regions    *standby.Reporter

	leases   *control.Keeper
	ahead    *store.Ahead
	expander *expand.Expander
	waits    *gateway.ResultWaits

	admission   *admission.Controller
	settings    *maintenance.Settings
	tenants     *maintenance.Tenants
	tasks       *maintenance.Tasks
	permits     *maintenance.Permits
	figures     *maintenance.Figures
	housekeeper *maintenance.Housekeeper
	tombstones  *maintenance.Tombstones
	levels      *maintenance.Levels

	checker       *admin.Checker
	verifier      *admin.Verifier
	status        *admin.Status
	operator      *admin.Operator
	splits        *splitter.Service
	disk          func() diskspace.Status
	mayRetire     func(parent uint32) bool
	flushArchive  func(context.Context)
	readiness     *observe.Readiness
	api           http.Handler
	authenticator access.Authenticator
	// metricsPage is set by serve before the API opens.
	metricsPage http.Handler
	// connectors is nil without Config.Connectors.
	connectors *connectors.Supervisor

	// loops and collectors are added during assembly. serve starts and registers them.
	loops      []namedLoop
	collectors []prometheus.Collector
}

// namedLoop is a goroutine of a serving node. It runs until its context ends, and an error stops the node.
type namedLoop struct {
	name string
	run  func(context.Context) error
}

// apiBackend combines the parts that implement rpc.Backend.
type apiBackend struct {
	shard.Mapper
	shard.Proposer
	shard.Viewer
	backend.Poller
	backend.Admitter
	backend.QueueStore
	backend.PauseStore
	backend.TenantStore
	backend.TaskRunner
	backend.Operator
	backend.Verifier
	backend.StatusReporter
	backend.Timekeeper
}

// assemble creates the services. ctx ends when the node begins to stop.
func (n *Node) assemble(ctx context.Context, plane control.Plane) (*services, error) {
	replicas, lastStampMS, err := n.loadReplicas()
	if err != nil {
		return nil, err
	}
	s := &services{local: n.local, plane: plane, metrics: observe.NewMetrics(), work: &timecontrol.Work{Local: n.local}}
	var ok bool
	if s.records, ok = plane.(control.RecordPlane); !ok {
		return nil, fmt.Errorf("control plane %T cannot store records", plane)
	}
	if err := n.assembleClock(s, lastStampMS, ctx.Done()); err != nil {
		return nil, err
	}
	s.alarms = alarm.NewBoard(n.logger, n.local.Clock.Now)
	n.local.CorruptRows = alarm.NewCorruptRows(s.alarms)
	n.assembleRouting(s)
	s.waits = gateway.NewResultWaits(s.gateway, ctx.Done())
	if err := n.assembleMaintenance(s); err != nil {
		return nil, err
	}
	if err := n.assembleShards(s, replicas); err != nil {
		return nil, err
	}
	n.assembleAdmin(s)
	s.work.Gateway, s.work.Expander, s.work.Tasks, s.work.Housekeeper = s.gateway, s.expander, s.tasks, s.housekeeper
	s.work.Tombstones, s.work.Figures = s.tombstones, s.figures
	s.work.Permits = s.permits
	n.publicAPI = &apiBackend{
		Mapper: n.local.Map, Proposer: s.gateway, Viewer: s.gateway, Poller: s.gateway, Admitter: s.admission,
		QueueStore: s.settings, PauseStore: s.settings, TenantStore: s.tenants, TaskRunner: s.tasks,
		Operator: s.operator, Verifier: s.verifier, StatusReporter: s.status, Timekeeper: s.clock,
	}
	options := rpc.Options{
		Logger: n.logger, CORSOrigins: n.cfg.CORSOrigins, Ready: s.readiness.Err, Calendar: n.zones.Calendar(),
		MaxPayloadBytes: n.cfg.MaxPayloadBytes, MaxFiresPerDay: n.cfg.MaxFiresPerDay, Metrics: s.metrics,
		Workers: s.status.Workers, ClusterWorkers: s.status.ClusterWorkers, Stopping: ctx.Done(), ClusterID: n.dir.Ident().ClusterID,
		StorageFull: s.admission.StorageFull, CountLogLines: s.metrics.CountLogLines, Journals: &s.gateway.Journals,
		Growth:             &s.waits.Growth,
		TracerProvider:     n.cfg.TracerProvider,
		KeepsZeroDelay:     func() bool { return !n.cfg.virtual() && s.levels.Reached(fsm.ZeroDelayLevel) },
		AcceptsOrderedKeys: func() bool { return s.levels.Reached(jobid.KeyLevel) },
		MetricsPage:        http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.metricsPage.ServeHTTP(w, r) }),
	}
	n.assembleStandby(s, &options)
	n.assembleIdentity(s, &options)
	n.assembleAudit(s, &options)
	if err := n.assembleRateLimits(s, &options); err != nil {
		return nil, err
	}
	n.assembleThroughput(s, &options)
	n.assembleConnectors(s, &options)
	n.assembleEvents(s, &options)
	n.assembleBackup(s, &options)
	n.assembleQuarantine(s, &options)
	n.assembleVerification(s)
	n.assembleDiskWatcher(s)
	if err := n.assembleArchive(s); err != nil {
		return nil, err
	}
	n.assembleRepair(s, &options)
	n.assembleFailover(&options)
	n.assembleSplits(s, &options)
	n.assembleRegionOperator(s, &options)
	if n.cfg.clustered() {
		n.network.Mount(s.waits.Handler())
		options.Leader, options.LeadingStore = s.leaders.Hint, s.leaders.LeadingStore
		options.Connected, s.loops = s.isolation.Connected, append(s.loops, namedLoop{"isolation", s.isolation.Run})
	}
	options.Forming, options.HasKeyLimits = s.levels.Forming, s.settings.KeyLimits.Has
	s.api, err = rpc.NewHandler(n.publicAPI, options)
	return s, err
}

// assembleClock gives the node its machine's clock with a guard, or a virtual clock.
func (n *Node) assembleClock(s *services, lastStampMS int64, stopping <-chan struct{}) error {
	if n.cfg.virtual() {
		level := slog.LevelWarn
		if n.cfg.InMemory {
			level = slog.LevelInfo // nobody mistakes it for a production server
		}
		s.clock = timecontrol.NewVirtual(s.work, n.cfg.VirtualClock, lastStampMS, stopping, n.logger, level)
		return nil
	}
	cfg := clock.Config{StepLimit: n.cfg.ClockStepLimit, Hold: n.cfg.ClockHold, Logger: n.logger, Changed: s.clockChanged}
	if n.cfg.clustered() {
		cfg.Peers = n.peers.ClockOffsets
	}
	guard, err := clock.New(cfg, lastStampMS)
	if err != nil {
		return err
	}
	n.local.Clock, s.clock = guard, timecontrol.System{Guard: guard}
	s.loops = append(s.loops, namedLoop{"clock guard", guard.Run})
	return nil
}

// clockChanged is called by the guard's Run method when it starts or stops trusting the clock.
func (s *services) clockChanged() {
	s.alarms.Set("clock", !s.local.Clock.MayFire(), s.local.Clock.State().String())
	s.local.Dispatcher.ClockChanged()
}

// assembleRouting creates the parts that know where shards are, and take requests there.
func (n *Node) assembleRouting(s *services) {
	if n.cfg.clustered() {
		n.peers.Set(n.known)
	}
	s.gossip = cluster.NewGossip(n.peers, n.logger)
	s.maps = cluster.NewMaps(n.local, s.gossip, n.logger, n.terminator.StorageFailed)
	s.leaders = cluster.NewLeaders(n.local, s.gossip)
	s.isolation = cluster.NewIsolation(n.peers, s.leaders, n.member.LocalMembers, n.identity.store.IsOpen, n.logger)
	s.stalls = cluster.NewStalledDisks(s.gossip)
	s.placement = cluster.NewPlacement(n.local, n.peers, s.plane, n.logger, n.terminator.StorageFailed)
	s.gateway = gateway.New(gateway.Config{
		Local: n.local, Peers: n.peers, Leaders: s.leaders, Placement: s.placement, Gossip: s.gossip, Logger: n.logger,
		DiskStalled: s.stalls.PrefersPeers,
	})
	s.watchdog = &cluster.Watchdog{
		Local: n.local, Peers: n.peers, StalledDisks: s.stalls, YieldControlPlane: n.member.YieldLeadership, Alarms: s.alarms, Logger: n.logger,
	}
	s.transfers = &cluster.Transfers{
		Local: n.local, Placement: s.placement, Router: s.gateway.Router, Watchdog: s.watchdog, Logger: n.logger,
	}
	s.controller = control.NewController(control.ControllerConfig{
		Plane: s.plane, Members: n.member.Members, Transfer: s.transfers.MoveForBalance, Logger: n.logger, PackLeaders: n.cfg.PackLeaders,
		Locality: n.cfg.locality(), CaughtUp: region.NewProgress(s.nodeStatus).CaughtUp,
		MayLead: func(store string) bool { return s.watchdog.CheckMayLead(store) == nil },
	})
}

// assembleMaintenance creates the background work of a leader, and admission control.
func (n *Node) assembleMaintenance(s *services) error {
	founding, err := hosted.LoadFounding(n.local.Engine)
	if err != nil {
		return err
	}
	failures := maintenance.NewFailures(n.logger)
	taskMetrics := observe.NewTaskMetrics()
	s.collectors = append(s.collectors, failures, taskMetrics)
	s.figures = &maintenance.Figures{Local: n.local, Failures: failures, Counted: taskMetrics.Record}
	s.settings = maintenance.NewSettings(s.plane, n.local, s.gateway, failures, n.logger)
	s.tasks = maintenance.NewTasks(n.local, s.gateway, n.zones.Calendar(), s.clock.Notify, failures)
	s.tenants = &maintenance.Tenants{Settings: s.settings, Tasks: s.tasks, Viewer: s.gateway}
	s.tombstones = &maintenance.Tombstones{Settings: s.settings, Viewer: s.gateway}
	s.permits = maintenance.NewPermits(n.local, s.gateway, failures)
	s.housekeeper = &maintenance.Housekeeper{Local: n.local, Failures: failures}
	s.levels = &maintenance.Levels{
		Local: n.local, Plane: s.plane, Proposer: s.gateway, After: n.cfg.RaiseLevelAfter, Founding: founding,
		Irreversible: func() bool { return n.identity.store.Mode() != access.Off }, Logger: n.logger, Failures: failures,
	}
	s.admission = admission.New(admission.Config{
		Node: n.cfg.Name, Local: n.local, Leaders: s.leaders, Gossip: s.gossip, Proposer: s.gateway, Tenants: s.tenants.Tenants,
		Clustered: n.cfg.clustered(), VirtualClock: n.cfg.virtual(), Logger: n.logger,
	})
	s.checker = admin.NewChecker(n.logger, n.zones.Evaluator(), n.local.Map, n.cfg.verifyCPUPercent())
	return nil
}

// assembleShards creates the replicas' host, the dispatcher and the cron expander.
func (n *Node) assembleShards(s *services, replicas []replica.ReplicaState) (err error) {
	local := n.local
	s.ahead = store.NewAhead(local.Engine)
	s.leases = control.NewKeeper(control.KeeperConfig{
		Plane:      s.plane,
		Granted:    func(shard uint32, epoch uint64) { local.Host.LeaseHeld(shard, epoch) },
		Superseded: func(shard uint32, r control.LeaderRecord) { local.Host.HigherEpoch(shard, r.Epoch) },
		Logger:     n.logger,
	})
	dispatching := dispatch.Config{
		Logger: n.logger, Starved: s.permits.Starved, Tick: tuning.FireTick, SlowTick: tuning.SlowFireTick,
		MaxTimers: tuning.MaxTimers(n.cfg.DueJobsBytes), MaxReady: tuning.MaxReady(n.cfg.DueJobsBytes),
		IsAmbiguous: func(err error) bool { return errors.Is(err, replica.ErrAmbiguous) },
	}
	expanding := expand.Config{Evaluator: n.zones.Evaluator(), Pace: tuning.ExpandPace, Failed: n.local.CorruptRows.Observe, Logger: n.logger}
	hosting := replica.HostConfig{
		Config: replica.Config{
			Store:           local.Store,
			OpenMachine:     func(shard uint32, rows fsm.Reader) replica.Machine { return fsm.Open(shard, rows) },
			Cache:           store.NewCache(n.cfg.RowCacheBytes, fsm.KindReady, fsm.KindLeased).WithTimerBudget(tuning.TimerCacheBytes(n.cfg.DueJobsBytes)),
			LogBytes:        tuning.LogTailBytes,
			ArchiveLogBytes: n.cfg.Archive.heldLogBytes(),
			Logger:          n.logger,
			Hooks:           s.replicaHooks(),
			Patience:        tuning.MaxQueueDelay,
			UrgentPatience:  tuning.UrgentQueueDelay,
			ReadAhead:       s.ahead.Want,
		},
		Now: local.Clock.Now, Keeper: s.leases, Listener: shardListener{s, n.logger}, OnVerify: s.checker.Enqueue, OnSealed: s.sealed,
		StopTimeout: n.cfg.ShutdownTimeout / 3, Standstills: true,
	}
	var engine store.Engine = local.Engine
	if n.cfg.clustered() {
		engine, dispatching.Hint = n.lineage.Count(engine), s.gateway.Hint
		hosting.LogBytes, hosting.LogTailBytes = tuning.LaggingLogBytes, tuning.LogTailBytes
		hosting.CatchUpLogBytes = uint64(n.cfg.catchUpLogBytes())
		hosting.Send, hosting.SendSnapshot, hosting.OnChanged = n.network.Transport.Send, n.network.Snapshots.Send, s.placement.Changed
	}
	s.clock.Tune(&dispatching, &expanding, &hosting)
	host := shardHost{local, s.clock}
	if local.Dispatcher, err = dispatch.New(dispatching, dispatchHost{host}); err != nil {
		return err
	}
	s.expander = expand.New(expanding, expandHost{host})
	hosting.OnRead, hosting.OnAdvanced = local.Dispatcher.NoteRead, s.waits.Advanced
	hosting.Room = admission.Regulator(local)
	hosting.Planner = quarantinePlanner{local.Dispatcher, local}
	local.Host, err = replica.NewHost(hosting, engine, replicas)
	return err
}

// replicaHooks passes the replica loop's measurements to the metrics and the watchdog.
func (s *services) replicaHooks() replica.Hooks {
	hooks := s.metrics.Hooks()
	observeSync := hooks.Sync
	hooks.Sync = func(took time.Duration) {
		observeSync(took)
		s.watchdog.NoteSync(took)
	}
	return hooks
}

// assembleAdmin creates the parts that serve operators.
func (n *Node) assembleAdmin(s *services) {
	n.assembleReadiness(s)
	health := &observe.HealthCollector{Alarms: s.alarms, Leaders: s.leaders, Peers: n.peers, Clustered: n.cfg.clustered()}
	s.collectors = append(s.collectors, health)
	s.status = &admin.Status{
		ClusterID: n.dir.Ident().ClusterID, Self: n.describeSelf, Local: n.local, Peers: n.peers, Placement: s.placement,
		Router: s.gateway.Router, Alarms: s.alarms, NotReady: s.readiness.Reasons, Role: n.member.Role, IsController: s.controller.Active,
		ZoneDataStale: n.zones.IsStale, Clustered: n.cfg.clustered(), VirtualClock: n.cfg.virtual(), Workers: &roster.Table{},
		Locality: n.cfg.locality(), ControlMembers: n.member.LocalMembers,
		Due: &admin.DueJobs{Reporter: n.local.Dispatcher.Due(), Clock: n.local.Clock},
	}
	s.verifier = &admin.Verifier{
		Local: n.local, Checker: s.checker, Proposer: s.gateway, Router: s.gateway.Router, Status: s.status, Logger: n.logger,
		IsStandby: s.placement.IsStandby,
	}
	s.operator = &admin.Operator{
		Local: n.local, Plane: s.plane, Members: n.member.Members, Peers: n.peers, Leaders: s.leaders, Placement: s.placement,
		Transfers: s.transfers, RemoveMember: n.member.RemoveMember, Clustered: n.cfg.clustered(), Logger: n.logger,
	}
}

// loadReplicas reads the state of this store's replicas. It also returns the latest timestamp that any of them has applied, because
// the node's clock must not start before it.
func (n *Node) loadReplicas() (replicas []replica.ReplicaState, lastStampMS int64, err error) {
	if replicas, err = replica.LoadAll(n.local.Engine); err != nil {
		return nil, 0, err
	}
	m := n.local.Map.Current()
	isMissing := func(id uint32) bool {
		_, ok := hosted.HolderOf(replicas, m, id)
		return !ok
	}
	if !n.cfg.clustered() && slices.ContainsFunc(m.Shards(), isMissing) {
		return nil, 0, fmt.Errorf("open store: the slot map has %d shards, but there are only %d replicas in %s; "+
			"restore the directory from a backup", len(m.Shards()), len(replicas), n.dir.PebbleDir())
	}
	for _, state := range replicas {
		r := store.NewReader(n.local.Engine, state.Shard)
		lastStampMS = max(lastStampMS, fsm.ReadMeta(r).GetClockMs())
		if err := r.Err(); err != nil {
			return nil, 0, err
		}
	}
	return replicas, lastStampMS, nil
}
