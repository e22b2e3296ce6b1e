package node

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/console"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/internal/web"
)

// serve starts the services and opens the API to callers.
func (n *Node) serve(serving context.Context, s *services) {
	for _, part := range s.loops {
		n.work.Start(part.name, part.run)
	}
	n.live.Store(s)
	if n.cfg.clustered() {
		n.servePeers(s)
	}
	// Long polls end at once, so that the calls in progress can finish in time.
	context.AfterFunc(serving, n.local.Dispatcher.Stop)
	n.logger.Info("serving", "address", n.web.Listener().Addr().String(), "data", n.dir.String(),
		"shards", len(n.local.Map.Shards()), "version", Version, "console", n.consoleURL())
	note := ""
	if n.cfg.virtual() {
		note = "the clock is virtual: nothing falls due by itself"
	}
	site := console.New(console.Config{
		API: s.api.InProcess, Others: s.api, Access: s.authenticator, ClusterID: n.dir.Ident().ClusterID,
		Version: Version, Logger: n.logger, URL: n.cfg.Security.publicConsole(), SignIn: n.identity.signIn,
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

// announce calls Config.Ready and writes the address file once the node is ready.
func (n *Node) announce(ctx context.Context, s *services) error {
	if loop.Until(ctx, func() bool { return s.readiness.Err() == nil }) != nil {
		return nil
	}
	n.logger.Info("ready", "after", time.Since(n.started).Round(time.Millisecond).String())
	address := n.web.Listener().Addr().String()
	if n.cfg.Ready != nil {
		n.cfg.Ready(&Running{Address: address, Handler: n.web, dispatcher: n.local.Dispatcher, work: s.work})
	}
	return n.dir.WriteAddress(address)
}

// guarded keeps web pages away from handler. enforces reports whether callers must authenticate.
func guarded(handler http.Handler, cfg *Config, enforces func() bool) http.Handler {
	public := cfg.Security.publicConsole()
	hosts := slices.Concat([]string{cfg.Listen, cfg.advertised(cfg.Listen), public.Host}, cfg.Join, cfg.AllowedHosts)
	for _, p := range cfg.Peers {
		hosts = append(hosts, p.Addr)
	}
	// A page whose DNS name points here fails in a TLS handshake, and has no credentials.
	anyHost := func(*http.Request) bool { return cfg.Security.TLSCertFile != "" }
	if cfg.Insecure { // it serves plain HTTP to other machines, under names that it cannot know
		anyHost = func(r *http.Request) bool { return r.TLS != nil || enforces() || httpserver.CannotBeRebound(r) }
	}
	return httpserver.GuardSite(handler, hosts, cfg.CORSOrigins, anyHost, console.Serves, public.Origin)
}

// enforces reports whether callers must authenticate. Until the node has read the cluster's mode, it goes by its own settings.
func (n *Node) enforces() bool {
	if s := n.live.Load(); s != nil {
		return s.authenticator.Mode() == access.Enforce
	}
	return n.cfg.Security.AdminTokenFile != "" || n.cfg.Security.OwnerToken != ""
}
