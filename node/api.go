package node

import (
	"context"
	"net/http"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/audit"
	"github.com/carillon-scheduler/carillon/node/internal/connectors"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/repair"
	"github.com/carillon-scheduler/carillon/node/internal/web"
	"github.com/carillon-scheduler/carillon/rpc"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// apiParts are what the node's HTTP server serves.
type apiParts struct {
	api         *rpc.Handler
	metricsPage http.Handler
	// authenticator identifies the console's users.
	authenticator access.Authenticator
}

// newAPI is the last constructor, because the metrics page shows the collectors that are registered by then.
func (n *Node) newAPI(c *core, r routingParts, m maintenanceParts, a adminParts) (apiParts, error) {
	limiter, err := n.newRateLimiter(c)
	if err != nil {
		return apiParts{}, err
	}
	authenticator := n.newAuthenticator(c)
	failoverEpoch := n.failover.participant.Last().Epoch
	options := rpc.Options{
		Shards: r.gateway, Proposer: r.gateway, Poller: r.gateway.Poller, Admitter: m.admission, Tasks: m.tasks, Clock: c.clock,
		Queues: m.settings, Pauses: m.settings, Tenants: m.tenants, Operator: a.operator, Verifier: a.verifier, Status: a.status,

		Logger: n.logger, Metrics: c.metrics, TracerProvider: n.cfg.TracerProvider, CountLogLines: c.metrics.CountLogLines,
		ClusterID: n.dir.Ident().ClusterID, Ready: a.readiness.Err, Forming: m.levels.Forming, Stopping: c.stopping,

		CORSOrigins: n.cfg.CORSOrigins, Authenticator: authenticator, Limiter: limiter,
		Access: authenticator, // unlike the store alone, it knows the issuers
		Audit:  n.newAuditLog(c, r), AuditReader: audit.Reader{Shards: r.gateway},

		Calendar: n.zones.Calendar(), MaxPayloadBytes: n.cfg.MaxPayloadBytes, MaxFiresPerDay: n.cfg.MaxFiresPerDay,
		StorageFull: m.admission.StorageFull, HasKeyLimits: m.settings.KeyLimits.Has, Journals: &r.gateway.Journals,
		Growth:         &r.waits.Growth,
		KeepsZeroDelay: !n.cfg.virtual(),

		Workers: a.status.Workers, ClusterWorkers: a.status.ClusterWorkers, Throughput: a.status.ClusterThroughput,
		Consumers: n.newConsumers(c, r), Backups: n.newBackupSource(c, r), Repairer: n.newRepairer(c, r, a.verifier), Splitter: a.splits,

		Regions: a.regions, Failover: n.failover.operator, FailoverEpoch: func() uint64 { return failoverEpoch },
		RegionOperator: &admin.RegionOperator{
			Plane: c.plane, Members: n.member.Members, Clustered: n.cfg.clustered(), Logger: n.logger,
			Report: a.regions.Refresh,
		},
	}
	if n.cfg.clustered() {
		awaited := &hosted.QuarantineAwaited{Records: c.plane, Alarms: c.alarms}
		c.addLoop("awaited nodes", awaited.Run)
		options.AwaitedNodes, options.Connected = awaited.Problem, r.isolation.Connected
		options.Leader, options.LeadingStore = r.leaders.Hint, r.leaders.LeadingStore
	}
	if a.connectors != nil {
		options.Authenticator = connectors.Authenticator{Authenticator: authenticator}
	}
	options.MetricsPage = web.Metrics(c.metrics.Registry(c.collectors...))
	handler, err := rpc.NewHandler(options)
	if err != nil {
		return apiParts{}, err
	}
	c.addLoop("in-process calls", func(ctx context.Context) error {
		<-ctx.Done()
		handler.InProcess.Close()
		return nil
	})
	if a.connectors != nil {
		c.addLoop("connectors", func(ctx context.Context) error { return a.connectors.Run(ctx, handler.InProcess) })
	}
	return apiParts{api: handler, metricsPage: options.MetricsPage, authenticator: authenticator}, nil
}

// newConsumers returns the checkpoints of the named event consumers, and monitors their lag.
func (n *Node) newConsumers(c *core, r routingParts) consumers.Store {
	checkpoints := consumers.Store{Records: c.plane}
	monitor := &consumers.Monitor{
		Store: checkpoints, Log: eventlog.NewReader(r.gateway, n.dir.Ident().ClusterID), NowMS: n.local.Clock.Now, Alarms: c.alarms,
		Logger: n.logger,
	}
	c.addLoop("event consumer monitor", monitor.Run)
	c.addMetrics(monitor)
	return checkpoints
}

// newRepairer lets the API repair shards, and other nodes diagnose this node's replicas.
func (n *Node) newRepairer(c *core, r routingParts, verifier *admin.Verifier) *repair.Repairer {
	diagnoser := repair.NewDiagnoser(n.local, n.peers.Addr, n.peers.Client)
	if n.cfg.clustered() {
		n.network.Mount(diagnoser.Handler())
	}
	return &repair.Repairer{
		Plane: c.plane, Verifier: verifier, Proposer: r.gateway, Diagnose: diagnoser.Diagnose, Logger: n.logger,
	}
}
