package node

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/console"
	"github.com/carillon-scheduler/carillon/internal/httpserver"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/node/internal/web"
)

// serve starts the services and opens the API to callers.
func (n *Node) serve(serving context.Context, s *services) {
	monitor := &observe.Monitor{
		Local: n.local, Plane: s.plane, Peers: n.peers, Placement: s.placement, Expander: s.expander, Alarms: s.alarms,
		ClockStepLimit: n.cfg.ClockStepLimit, Clustered: n.cfg.clustered(), ConfiguredPeers: len(n.cfg.Peers),
		ControlMembers: n.member.LocalMembers, Isolated: s.isolation.Active,
	}
	for _, part := range append([]namedLoop{
		{"replicas", n.runReplicas},
		{"read-ahead", s.ahead.Run},
		{"leader leases", s.leases.Run},
		{"dispatcher", n.local.Dispatcher.RunLoader},
		{"expander", s.expander.Run},
		{"poller", s.gateway.Poller.Run},
		{"gossip", s.gossip.Run},
		{"settings", s.settings.Run},
		{"permits", s.permits.Run},
		{"tasks", s.tasks.Run},
		{"tenant deletion", s.tenants.Run},
		{"task figures", s.figures.Run},
		{"housekeeping", s.housekeeper.Run},
		{"deleted settings", s.tombstones.Run},
		{"level", s.levels.Run},
		{"tenant usage", s.admission.CountUsage},
		{"replica checks", s.checker.Run},
		{"verification", s.verifier.Run},
		{"control plane monitor", monitor.WatchControlPlane},
		{"alarms", monitor.Run},
		{"corrupt rows", n.local.CorruptRows.Run},
		{"time zone data", func(ctx context.Context) error { return n.zones.Watch(ctx, n.local.Clock.Now, s.status.AskPeers) }},
	}, s.loops...) {
		n.work.Start(part.name, part.run)
	}
	n.live.Store(s)
	collectors := append(s.collectors, &observe.Collector{
		Local: n.local, Plane: s.plane, Expander: s.expander, Admission: s.admission, Status: s.status, Verifier: s.verifier,
		Zones: n.zones, Alarms: s.alarms,
	})
	if dropped := n.cfg.DroppedLogLines; dropped != nil {
		collectors = append(collectors, prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "carillon_log_dropped_total", Help: "Lines of the node's own log that were dropped because they could not be written in time.",
		}, func() float64 { return float64(dropped()) }))
	}
	if n.cfg.clustered() {
		n.servePeers(s)
		collectors = append(collectors, &observe.ClusterCollector{
			Local: n.local, Peers: n.peers, Network: n.network, Gateway: s.gateway, Status: s.status, Watchdog: s.watchdog,
		})
	}
	// Long polls end at once, so that the calls in progress can finish in time.
	context.AfterFunc(serving, n.local.Dispatcher.Stop)
	n.logger.Info("serving", "address", n.web.Listener().Addr().String(), "data", n.dir.String(),
		"shards", len(n.local.Map.Shards()), "version", Version, "console", n.consoleURL())
	note := ""
	if n.cfg.virtual() {
		note = "the clock is virtual: nothing falls due by itself"
	}
	s.metricsPage = web.Metrics(s.metrics.Registry(collectors...))
	site := console.New(console.Config{
		API: s.api, Access: s.authenticator, ClusterID: n.dir.Ident().ClusterID, Version: Version, Logger: n.logger,
		URL: n.cfg.Security.publicConsole(), SignIn: n.identity.signIn,
	})
	n.web.Open(web.Routes(site, s.readiness.Reasons, s.readiness.AnyShardReasons, note))
	n.work.Start("address", func(ctx context.Context) error { return n.announce(ctx, s) }) // last, because its readers call at once
}

// consoleURL returns the address of the web console for a browser. A node that listens on all interfaces names localhost.
func (n *Node) consoleURL() string {
	if public := n.cfg.Security.ConsoleURL; public != "" {
		return public
	}
	console := url.URL{Scheme: "http", Host: n.cfg.advertised(n.web.Listener().Addr().String()), Path: "/console/"}
	if n.cfg.Security.TLSCertFile != "" {
		console.Scheme = "https"
	}
	if net.ParseIP(console.Hostname()).IsUnspecified() {
		console.Host = net.JoinHostPort("localhost", console.Port())
	}
	return console.String()
}

// servePeers starts the work that only a node with peers has.
func (n *Node) servePeers(s *services) {
	n.network.Serve(n.work, cluster.Services{Router: s.gateway.Router, Poller: s.gateway.Poller, Gossip: s.gossip, Watchdog: s.watchdog})
	n.work.Start("tenant usage at other nodes", s.admission.AwaitPeerUsage)
	n.work.Start("placement", s.placement.Run)
	n.work.Start("controller", s.controller.Run)
	n.work.Start("histories of peers", func(ctx context.Context) error {
		return n.disk.SaveHistories(ctx, n.local.Engine, n.terminator.StorageFailed)
	})
	n.work.Start("data directory "+n.dir.String(), func(ctx context.Context) error { return n.disk.WatchForeignPeers(ctx, s.alarms) })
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

// announce calls Config.Ready and writes the address file once the node is ready.
func (n *Node) announce(ctx context.Context, s *services) error {
	if loop.Until(ctx, func() bool { return s.readiness.Err() == nil }) != nil {
		return nil
	}
	n.logger.Info("ready", "after", time.Since(n.started).Round(time.Millisecond).String())
	address := n.web.Listener().Addr().String()
	if n.cfg.Ready != nil {
		n.cfg.Ready(&Running{Address: address, dispatcher: n.local.Dispatcher, work: s.work})
	}
	return n.dir.WriteAddress(address)
}

// guarded keeps web pages away from handler, unless the operator has declared the network trusted.
func guarded(handler http.Handler, cfg *Config) http.Handler {
	if cfg.Insecure {
		return handler
	}
	public := cfg.Security.publicConsole()
	hosts := slices.Concat([]string{cfg.Listen, cfg.advertised(cfg.Listen), public.Host}, cfg.Join, cfg.AllowedHosts)
	for _, p := range cfg.Peers {
		hosts = append(hosts, p.Addr)
	}
	if cfg.Security.TLSCertFile != "" { // a page whose DNS name points here fails in the handshake
		hosts = []string{httpserver.AnyHost}
	}
	return httpserver.GuardSite(handler, hosts, cfg.CORSOrigins, console.Serves, public.Origin)
}
