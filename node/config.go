package node

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/connector"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/membership"
	"github.com/carillon-scheduler/carillon/node/tuning"
)

const (
	defaultEventRetention      = 24 * time.Hour
	defaultEventRetentionBytes = 1 << 30
	defaultVerifyCPUPercent    = 33
)

// Config configures a node. Start from DefaultConfig and set Logger.
type Config struct {
	// DataDir is the directory for all of the node's data. It is locked while the node runs.
	DataDir string
	// InMemory keeps the control plane, the shards and the node's identity in memory, so they are lost when the node stops. DataDir
	// is not used. It is meant for tests (see client/clienttest) and cannot be combined with Peers, Join or EtcdSocket.
	InMemory bool
	// Name is the node's name in the cluster.
	Name string
	// Listen is the host:port of the API. Port 0 picks a free port. The bound address is written to DataDir/address.
	Listen string
	// Listener, if set, is served instead of a socket at Listen, and is closed when the node stops. ClockSources, if set, replaces the
	// machine's clocks. Together with InMemory, they let a test run a node under testing/synctest.
	Listener     net.Listener
	ClockSources clock.Sources
	// Advertise is the host or host:port at which other nodes and clients reach this node, if that is not Listen. The port defaults to
	// that of Listen. With Peers, it must equal the node's own entry.
	Advertise string
	// Peers lists the nodes that form the cluster, including this one. The first start with an empty directory uses them to form or
	// find the cluster (see docs/operations/cluster.md). Without Peers, the node runs alone or uses Join.
	Peers []Peer
	// Join lists addresses of nodes in an existing cluster, for a node that was not one of its original Peers. The other nodes then
	// reach this one at Advertise or Listen.
	Join []string
	// Locality says where the node runs, as "region=NAME,zone=NAME". A cluster spreads each shard's replicas and the control plane's
	// voters over zones. It may be empty, and may change between starts.
	Locality string
	// HomeRegion and StandbyRegion are the regions of a new cluster, whose Peers may then include the standby nodes. They never change
	// an existing cluster. A new node outside HomeRegion waits until its cluster has regions, so that it gets no votes.
	HomeRegion, StandbyRegion string
	// ClusterSecretFile is the path of a file with the secret that the nodes of a cluster share. It is required with Peers or Join.
	ClusterSecretFile string
	// AdditionalSecretFile, if set, is the path of a second secret that this node accepts from other nodes during a rotation.
	AdditionalSecretFile string
	// Security configures TLS, authentication, rate limits and encryption at rest.
	Security Security
	// Insecure allows a Listen address other than loopback without TLS or enforced authentication. It never turns authentication off.
	Insecure bool
	// CORSOrigins lists the origins that may call the API from a browser. By default none may.
	CORSOrigins []string
	// AllowedHosts are the host names that requests may be addressed to, besides loopback names and the hosts in Listen,
	// Advertise, Peers and Join. docs/reference/api.md lists the requests for which the name is not checked.
	AllowedHosts []string
	// Shards is the number of shards to create at the first start, from 1 to 1,024. Later starts ignore it.
	Shards int
	// AutoSplit turns on automatic shard splits in a cluster that this start creates. Later starts ignore it; use
	// `carillon cluster auto-split` to change the setting of an existing cluster.
	AutoSplit bool
	// CacheBytes and MemTableBytes limit Pebble's block cache and memtables. RowCacheBytes limits the cache of ready and leased rows.
	CacheBytes    int64
	MemTableBytes int64
	RowCacheBytes int64
	// DueJobsBytes limits the memory for due jobs that wait for a worker. Further ones are stored as ready executions, which takes more
	// CPU. Zero or less means enough for two million jobs, which is also the most. Two thirds as much again caches their rows.
	DueJobsBytes int64
	// MaxPayloadBytes limits the size of a payload. It can be at most 1 MiB.
	MaxPayloadBytes int
	// MaxFiresPerDay limits how often a recurring job may fire on its busiest day. Zero means no limit.
	MaxFiresPerDay int
	// TZData is a zoneinfo directory, or a zip file of one, to use instead of the built-in time zone data. It must not be older than
	// the built-in data.
	TZData string
	// ClockStepLimit is the size of a jump of the wall clock at which the node stops firing jobs. ClockHold is how long a single node
	// then waits for the clock to be corrected before it accepts the new time.
	ClockStepLimit time.Duration
	ClockHold      time.Duration
	// VirtualClock, if set, gives a development server a clock that only moves when AdvanceClock is called. The clock starts at this
	// time, or at the last timestamp in the log if that is later. It cannot be combined with Peers or Join. See docs/guides/testing.md.
	VirtualClock time.Time
	// VerifyEvery is the interval between background verifications of each shard that the node leads. Zero disables them.
	VerifyEvery time.Duration
	// VerifyCPUPercent is the share of one core that verifications may use on this node. Zero selects the default.
	VerifyCPUPercent int
	// EventRetention is how long events are kept, and EventRetentionBytes limits the size on disk of the event logs of the shards
	// that this node leads. The oldest events are removed when either is exceeded. Zero selects the default.
	EventRetention      time.Duration
	EventRetentionBytes int64
	// SnapshotRateBytes limits the snapshots that this node sends to this many bytes per second. CatchUpLogBytes limits the raft log
	// that it keeps on disk for the replicas that receive them. Zero selects the default.
	SnapshotRateBytes int64
	CatchUpLogBytes   int64
	// DiskReserveBytes is the free space of DataDir's file system below which the shards on this node reject new work. It is at most
	// 16 TiB, or AutomaticDiskReserve. Zero reserves nothing.
	DiskReserveBytes int64
	// Archive configures the continuous backup. It is off by default.
	Archive Archive
	// RaiseLevelAfter is how long every node's binary must have supported a higher state machine level before the cluster switches
	// to it. Until then, a node can be rolled back to the previous binary.
	RaiseLevelAfter time.Duration
	// PackLeaders lets one node lead all shards while the cluster has at most three nodes. The controller's setting applies, so it
	// should be the same on every node.
	PackLeaders bool
	// ShutdownTimeout limits how long a graceful shutdown may take.
	ShutdownTimeout time.Duration
	// EtcdSocket, if set, is the path of a Unix socket that exposes the embedded etcd to operators and failure drills.
	EtcdSocket string
	// PprofListen, if set, is the loopback host:port at which Go's runtime profiles are served, without authentication.
	PprofListen string
	// Connectors run beside the node as clients of its API. Only `carillon serve` sets them; other programs use Ready to start clients.
	Connectors []connector.Definition
	// Ready, if set, is called once when the node becomes ready. It must not block.
	Ready func(*Running)
	// Exit ends the process with the given code. It is called after the cause has been logged, when storage has failed so that a
	// graceful stop is impossible. If it is nil, a node in memory panics, and any other node uses os.Exit.
	Exit func(code int)
	// TracerProvider, if set, records a span for each API call. The caller shuts it down after Run has returned.
	TracerProvider trace.TracerProvider
	// Logger receives the node's log. It is required. Every part of the node calls it, so its handler should not block.
	Logger *slog.Logger
	// DroppedLogLines, if set, returns how many lines Logger has dropped so far, for the metric carillon_log_dropped_total.
	DroppedLogLines func() uint64
}

// DefaultConfig returns the configuration of a single node. It has the defaults of `carillon serve --shards 16`, so the number of
// shards is fixed. To start small and grow, as `serve` does without that flag, set Shards to 1 and AutoSplit to true.
func DefaultConfig() Config {
	return Config{
		DataDir:          "carillon-data",
		Name:             "n1",
		Listen:           "127.0.0.1:7070",
		Shards:           16,
		CacheBytes:       64 << 20,
		MemTableBytes:    48 << 20,
		RowCacheBytes:    tuning.RowCacheBytes,
		MaxPayloadBytes:  256 << 10,
		ClockStepLimit:   500 * time.Millisecond,
		ClockHold:        time.Minute,
		VerifyEvery:      time.Hour,
		VerifyCPUPercent: defaultVerifyCPUPercent,
		RaiseLevelAfter:  time.Minute,
		ShutdownTimeout:  15 * time.Second,

		EventRetention:      defaultEventRetention,
		EventRetentionBytes: defaultEventRetentionBytes,
		SnapshotRateBytes:   defaultSnapshotRateBytes,
		CatchUpLogBytes:     defaultCatchUpLogBytes,
		DiskReserveBytes:    AutomaticDiskReserve,
		Archive:             Archive{}.withDefaults(),
		Security:            Security{MaxAccessStaleness: 15 * time.Minute},
	}
}

// Validate checks the configuration. An error starts with the name of the invalid setting, spelled like its flag.
func (c *Config) Validate() error {
	if c.Logger == nil {
		return fmt.Errorf("logger: must be set")
	}
	if c.DataDir == "" && !c.InMemory {
		return fmt.Errorf("data: must name a directory")
	}
	if c.Name == "" || len(c.Name) > 64 {
		return fmt.Errorf("name: must have 1 to 64 characters")
	}
	host, port, err := net.SplitHostPort(c.Listen)
	if err != nil {
		return fmt.Errorf("listen: %q is not host:port: %w", c.Listen, err)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return fmt.Errorf("listen: port %q must be a number from 0 to 65535", port)
	}
	if err := c.validateSecurity(host); err != nil {
		return err
	}
	for _, allowed := range c.AllowedHosts {
		if err := httpserver.CheckHost(allowed); err != nil {
			return fmt.Errorf("allowed-host: %w", err)
		}
	}
	if err := c.validateAdvertise(); err != nil {
		return err
	}
	if err := c.validateCluster(host, port); err != nil {
		return err
	}
	if _, err := control.ParseLocality(c.Locality); err != nil {
		return fmt.Errorf("locality: %w", err)
	}
	if err := c.validateRegions(); err != nil {
		return err
	}
	if err := c.validateInMemory(); err != nil {
		return err
	}
	if err := c.validateVirtualClock(); err != nil {
		return err
	}
	if err := c.validateEventRetention(); err != nil {
		return err
	}
	if err := c.validateCatchUp(); err != nil {
		return err
	}
	if err := c.validateDiskReserve(); err != nil {
		return err
	}
	if err := c.validateArchive(); err != nil {
		return err
	}
	if err := c.validatePprofListen(); err != nil {
		return err
	}
	if c.Shards < 1 || c.Shards > 1024 {
		return fmt.Errorf("shards: must be between 1 and 1024, got %d", c.Shards)
	}
	for _, f := range []struct {
		name     string
		value    int64
		min, max int64
	}{
		{"cache-bytes", c.CacheBytes, 1 << 20, 1 << 40},
		{"memtable-bytes", c.MemTableBytes, 1 << 20, 1 << 30},
		{"row-cache-bytes", c.RowCacheBytes, 1 << 20, 1 << 36},
		{"max-payload-bytes", int64(c.MaxPayloadBytes), 1, 1 << 20},
		{"max-fires-per-day", int64(c.MaxFiresPerDay), 0, 86_400},
		{"clock-step-limit", int64(c.ClockStepLimit), int64(10 * time.Millisecond), int64(time.Hour)},
		{"clock-hold", int64(c.ClockHold), 0, int64(24 * time.Hour)},
		{"verify-every", int64(c.VerifyEvery), 0, int64(366 * 24 * time.Hour)},
		{"verify-cpu-percent", int64(c.verifyCPUPercent()), 1, 100},
		{"raise-level-after", int64(c.RaiseLevelAfter), int64(time.Second), int64(366 * 24 * time.Hour)},
		{"shutdown-timeout", int64(c.ShutdownTimeout), int64(time.Second), int64(time.Hour)},
	} {
		if f.value < f.min || f.value > f.max {
			return fmt.Errorf("%s: must be between %d and %d, got %d", f.name, f.min, f.max, f.value)
		}
	}
	return nil
}

// clustered reports whether the node is configured to be part of a cluster of several nodes.
func (c *Config) clustered() bool { return len(c.Peers) > 0 || len(c.Join) > 0 }

// clusterAddr returns the address at which the other nodes reach this one.
func (c *Config) clusterAddr() string {
	for _, p := range c.Peers {
		if p.Name == c.Name {
			return p.Addr
		}
	}
	return c.advertised(c.Listen)
}

// locality returns the parsed Locality of a configuration that Validate has accepted.
func (c *Config) locality() control.Locality {
	l, _ := control.ParseLocality(c.Locality) // Validate reports the error
	return l
}

// validateCluster checks the cluster settings of a node that listens at host:port.
func (c *Config) validateCluster(host, port string) error {
	switch {
	case !c.clustered() && c.ClusterSecretFile != "":
		return fmt.Errorf("cluster-secret-file: is only used in a cluster; add --peers or --join, or remove it")
	case !c.clustered():
		return nil
	case len(c.Peers) > 0 && len(c.Join) > 0:
		return fmt.Errorf("join: cannot be combined with --peers; it is for a node that is added to an existing cluster")
	case c.ClusterSecretFile == "":
		return fmt.Errorf("cluster-secret-file: must name a file with a secret of at least 16 characters that all nodes share; " +
			"to make one: (umask 077; openssl rand -hex 32 > cluster-secret)")
	case strings.ContainsAny(c.Name, ",= \t"):
		return fmt.Errorf("name: %q must not contain commas, equal signs or spaces", c.Name)
	case c.Advertise != "" && port == "0":
		return fmt.Errorf("listen: port 0 picks a port that the other nodes cannot know; choose a fixed one")
	case len(c.Peers) == 1 || len(c.Peers) == 2:
		return fmt.Errorf("peers: got %d, but a cluster needs at least three nodes to survive the loss of one", len(c.Peers))
	}
	for _, addr := range c.Join {
		if err := membership.CheckAddress(addr); err != nil {
			return fmt.Errorf("join: %w", err)
		}
	}
	if len(c.Join) > 0 {
		if err := membership.CheckAddress(c.clusterAddr()); err != nil {
			return fmt.Errorf("listen: must be an address at which the other nodes can reach this one, unless --advertise names one: %w", err)
		}
		if c.Advertise != "" && hasLoopbackHost(c.clusterAddr()) && !hasLoopbackHost(c.Join[0]) {
			return fmt.Errorf("advertise: %s is reachable only from this machine, but --join has the address %s", c.Advertise, c.Join[0])
		}
		return checkReachable(host, "join", c.Join[0])
	}
	for _, p := range c.Peers {
		if p.Name != c.Name {
			continue
		}
		if _, peerPort, err := net.SplitHostPort(p.Addr); err != nil || peerPort != port && c.Advertise == "" {
			return fmt.Errorf("listen: port %s does not match the address of %s in --peers, %s; "+
				"if the port is mapped, repeat that address in --advertise", port, p.Name, p.Addr)
		}
		return checkReachable(host, "peers", p.Addr)
	}
	return fmt.Errorf("name: %q is not among --peers", c.Name)
}

func (c *Config) verifyCPUPercent() int { return cmp.Or(c.VerifyCPUPercent, defaultVerifyCPUPercent) }

// validateEventRetention checks the limits of the event log that are not left at zero.
func (c *Config) validateEventRetention() error {
	if age := c.EventRetention; age != 0 && (age < time.Second || age > 366*24*time.Hour) {
		return fmt.Errorf("event-retention: must be between 1s and 8784h (366 days), got %v", age)
	}
	if size := c.EventRetentionBytes; size != 0 && (size < 1<<20 || size > 1<<44) {
		return fmt.Errorf("event-retention-bytes: must be between %d (1 MiB) and %d (16 TiB), got %d", 1<<20, int64(1<<44), size)
	}
	return nil
}

// validatePprofListen checks that profiles, if enabled, are reachable only from this machine.
func (c *Config) validatePprofListen() error {
	if c.PprofListen == "" {
		return nil
	}
	host, _, err := net.SplitHostPort(c.PprofListen)
	if err != nil {
		return fmt.Errorf("pprof-listen: %q is not host:port: %w", c.PprofListen, err)
	}
	if !isLoopback(host) {
		return fmt.Errorf("pprof-listen: %q is not a loopback address, and profiles are served without authentication; "+
			"use 127.0.0.1 and reach it through an SSH tunnel or kubectl port-forward", c.PprofListen)
	}
	return nil
}

// validateInMemory rejects the settings that need a data directory.
func (c *Config) validateInMemory() error {
	switch {
	case c.InMemory && c.clustered():
		return fmt.Errorf("in-memory: is only for a single node and cannot be combined with --peers or --join")
	case c.InMemory && c.EtcdSocket != "":
		return fmt.Errorf("etcd-socket: an in-memory node has no etcd")
	}
	return nil
}

// validateVirtualClock checks that a virtual clock, if there is one, is on a single node and starts at a valid time.
func (c *Config) validateVirtualClock() error {
	switch {
	case c.VirtualClock.IsZero():
		return nil
	case c.clustered():
		return fmt.Errorf("virtual-clock: is only for a single development server and cannot be combined with --peers or --join")
	case c.VirtualClock.UnixMilli() < 1 || c.VirtualClock.After(admin.LastInstant):
		return fmt.Errorf("virtual-clock: %s is not between the years 1970 and 9999", c.VirtualClock.UTC().Format(time.RFC3339))
	}
	return nil
}

// checkReachable rejects a loopback listen host if addr, which comes from the named flag, shows that the cluster spans machines.
func checkReachable(host, flag, addr string) error {
	if peerHost, _, err := net.SplitHostPort(addr); err != nil || !isLoopback(host) || isLoopback(peerHost) {
		return nil
	}
	return fmt.Errorf("listen: %s is reachable only from this machine, but --%s has the non-loopback address %s; "+
		"listen on an address that the other nodes can reach", host, flag, addr)
}

// isLoopback reports whether host is reachable only from this machine. Names other than localhost are not resolved.
func isLoopback(host string) bool {
	if host == "localhost" {
		return true
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

// remedy tells the operator what to do about a data directory that cannot be used. A node that has stopped cannot see whether the
// others have a majority, without which its directory may hold the only copy of acknowledged writes.
func (c *Config) remedy() string {
	if c.clustered() {
		return "if 'carillon cluster status' shows a leader for every shard without this node, move the directory away and start this node " +
			"with an empty one, so that the other nodes refill it; otherwise keep the directory, and start the other nodes first"
	}
	return "keep a copy of what is left, and restore the whole data directory from a backup"
}

// virtual reports whether the clock is virtual.
func (c *Config) virtual() bool { return !c.VirtualClock.IsZero() }

// exit returns the function that ends the process after a storage failure, or nil to panic. Programs written before Exit existed
// rely on the default's exit code.
func (c *Config) exit() func(code int) {
	if c.Exit == nil && !c.InMemory {
		return os.Exit
	}
	return c.Exit
}

// Peer is a node as --peers names it.
type Peer = membership.Peer

// ParsePeers parses "n1=host:port,n2=host:port,...". Names and addresses must be unique.
func ParsePeers(text string) ([]Peer, error) { return membership.ParsePeers(text) }
