// Package serve implements the serve command, which builds a node's configuration from flags, the environment and a file. Package cli
// mounts it, and package crontab embeds it. It also runs servers as child processes. The command returns when the node has stopped.
package serve

import (
	"context"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/node"
)

// Command declares the serve command.
func Command() *cmd.Command { return command("", func(string, node.Config) {}) }

// Embed runs the serve command with the given arguments in this process, until ctx ends. It calls ready, which must not block, when the
// node accepts calls. ownerToken is that of node.Security.
func Embed(ctx context.Context, args []string, ownerToken string, stderr io.Writer, ready func(address string, config node.Config)) error {
	return runCommand(ctx, command(ownerToken, ready), args, stderr)
}

func runCommand(ctx context.Context, serve *cmd.Command, args []string, stderr io.Writer) error {
	app := cmd.NewApp(&cmd.Command{Name: "carillon", Subcommands: []*cmd.Command{serve}}, node.Version, nil)
	app.HelpName, app.Writer, app.ErrWriter = app.Name, stderr, stderr
	return app.RunContext(ctx, append([]string{app.Name, "serve"}, args...))
}

func command(ownerToken string, ready func(address string, config node.Config)) *cmd.Command {
	d := node.DefaultConfig()
	sizes, clock, cluster := "memory:", "clock:", "cluster:"
	return &cmd.Command{
		Name: "serve", Usage: "Run a server node",
		Description: "Serves Connect, gRPC, gRPC-Web and REST on one port. All state is stored in the data directory, where the file\n" +
			"\"address\" contains the listening address. SIGINT and SIGTERM shut the node down gracefully.\n\n" +
			"A flag overrides its environment variable, which overrides the file given with --config. BYTES may have a unit, as in 2GiB.\n" +
			"The file can also list relays, notifications and outboxes to run beside the node; see docs/operations/configuration.md.",
		Examples: `# Run a single node on 127.0.0.1:7070.
			carillon serve --data ./carillon-data
			# Take the settings from a file, except for the log level.
			carillon serve --config /etc/carillon/carillon.yaml --log-level debug
			# Run the first node of a three-node cluster.
			carillon serve --name n1 --listen 10.0.0.1:7070 --insecure --cluster-secret-file secret \
			--peers n1=10.0.0.1:7070,n2=10.0.0.2:7070,n3=10.0.0.3:7070`,
		Sections: []cmd.Section{
			{Heading: cmd.Common, Names: "data listen config log-level"},
			{Heading: cluster, Names: "name advertise peers join cluster-secret-file shards"},
			{Heading: "security:", Names: "tls-cert tls-key tls-client-ca admin-token-file insecure allowed-host cors-origin"},
			{Heading: "single sign-on:", Names: "oidc-issuer oidc-audience oidc-client-id oidc-client-secret-file console-url oidc-scope oidc-param " +
				"oidc-jwks oidc-ca oidc-token-file oidc-extra-issuer"},
			{Heading: "continuous backup:"},
			{Heading: "limits and retention:", Names: "max-payload-bytes max-fires-per-day rate-limit-identity rate-limit-tenant rate-limit-address " +
				"event-retention event-retention-bytes disk-reserve-bytes"},
			{Heading: sizes},
			{Heading: clock, Names: "tzdata"},
			{Heading: "maintenance and diagnostics:", Names: "log-format shutdown-timeout raise-level-after verify-every " +
				"verify-cpu-percent pprof-listen etcd-socket"},
		},
		Flags: allowingEmpty(slices.Concat([]flags.Flag{
			flags.String(configFlag, "Read settings from this YAML `FILE`, whose keys are the names of these flags"),
			flags.String("data", "Data `DIRECTORY`").Default(d.DataDir),
			flags.String("listen", "`ADDRESS` to listen on, as host:port; port 0 picks a free port").Default(d.Listen),
			flags.String("advertise", "`ADDRESS` at which nodes and clients reach this node, as host or host:port (default: its --peers entry, or --listen)"),
			flags.String("name", "`NAME` of the node").Default(d.Name),
			flags.String("peers", "Initial `NODES` of the cluster, identical on each node: n1=host:port,n2=host:port,n3=host:port").In(cluster),
			flags.Strings("join", "Join an existing cluster through the node at this `ADDRESS`; repeatable").In(cluster),
			flags.String("locality", "`LOCATION` of the node, as region=NAME,zone=NAME; replicas are spread over availability zones").In(cluster),
			flags.String("home-region", "Create a new cluster with every vote in this `REGION`; an existing cluster is not changed").In(cluster),
			flags.String("standby-region", "Create a new cluster with standbys in this `REGION`, whose nodes may be among --peers").In(cluster),
			flags.String("cluster-secret-file", "`FILE` with the shared secret that authenticates nodes to each other").In(cluster),
			flags.String("additional-cluster-secret-file", "`FILE` with a second secret to accept from other nodes while the secret is rotated").
				In(cluster),
			flags.Int64("snapshot-rate-bytes", "Send snapshots to new or lagging replicas at up to this many `BYTES` per second").
				Default(d.SnapshotRateBytes).In(cluster),
			flags.Int64("catch-up-log-bytes", "Keep up to this many `BYTES` of log on disk for replicas that are catching up from a snapshot").
				Default(d.CatchUpLogBytes).In(cluster),
			flags.Bool("insecure", "Allow a non-loopback address without TLS or enforced authentication"),
			flags.Strings("cors-origin", "Allow browser requests from this `ORIGIN` (CORS); repeatable"),
			flags.Strings("allowed-host", "Accept requests for this host `NAME` in addition to localhost, such as a reverse proxy's name; repeatable"),
			flags.Int("shards", "Create a new cluster with this `NUMBER` of shards and automatic splits off; an existing cluster is not changed").
				Default(1).DefaultText("1, with automatic splits"),
			flags.Int("max-payload-bytes", "Maximum payload size in `BYTES`").Default(d.MaxPayloadBytes),
			flags.Int("max-fires-per-day", "Reject schedules that fire more than `N` times on their busiest day; 0 means no limit"),
			flags.String("tzdata", "`PATH` of a zoneinfo directory or zip file with newer time zone data (default: the built-in data)"),
			flags.Duration("verify-every", "`INTERVAL` between consistency checks of each shard that this node leads; 0 disables them").
				Default(d.VerifyEvery),
			flags.Int("verify-cpu-percent", "`PERCENT` of one core that consistency checks may use on this node, from 1 to 100").
				Default(d.VerifyCPUPercent),
			flags.Duration("event-retention", "`DURATION` for which events are kept").Default(d.EventRetention),
			flags.Int64("event-retention-bytes", "Remove the oldest events early when those of the shards that this node leads exceed this many `BYTES` on disk").
				Default(d.EventRetentionBytes),
			flags.Int64("disk-reserve-bytes", "Reject new work while fewer `BYTES` are free on the data directory's disk; 0 reserves nothing, and -1 chooses by the disk's size").
				Default(d.DiskReserveBytes),
			flags.Duration("raise-level-after", "After an upgrade, enable new features once all nodes have supported them for this `DURATION`").
				Default(d.RaiseLevelAfter),
			flags.Bool("pack-leaders", "In a cluster of three nodes, let one node lead all shards; set it on every node").In(cluster),
			flags.Duration("shutdown-timeout", "Maximum `DURATION` of a graceful shutdown").Default(d.ShutdownTimeout),
			flags.String("etcd-socket", "Expose the embedded etcd on a Unix socket at this `PATH`, for operators (default: disabled)"),
			flags.String("pprof-listen", "Serve Go profiles under /debug/pprof/ at this loopback `ADDRESS`, such as 127.0.0.1:6060 (default: disabled)"),
			flags.LogLevel,
			flags.LogFormat,
			flags.Int64("memory-bytes", "Fit the caches that have no explicit size, and Go's memory limit, to this many `BYTES`").
				DefaultText("the container's limit").In(sizes),
			flags.Int64("cache-bytes", "Size of the block cache in `BYTES`").Default(d.CacheBytes).In(sizes),
			flags.Int64("memtable-bytes", "Size of each memtable in `BYTES`").Default(d.MemTableBytes).In(sizes),
			flags.Int64("row-cache-bytes", "Size of the cache of ready and leased executions in `BYTES`").Default(d.RowCacheBytes).In(sizes),
			flags.Duration("clock-step-limit", "Suspend firing when the system clock jumps by more than this `DURATION`").
				Default(d.ClockStepLimit).In(clock),
			flags.Duration("clock-hold", "`DURATION` that a single node waits after a clock jump before it trusts the new time").
				Default(d.ClockHold).In(clock),
			flags.String("virtual-clock", "For development: use a virtual clock that starts at this `TIME` and moves only with 'carillon clock advance' or 'set'").
				In(clock),
		}, securityFlags(d.Security), archiveFlags(d.Archive))),
		Customize:    withSettings,
		UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error { return run(c, ownerToken, ready) }),
	}
}

func run(c *cli.Context, ownerToken string, ready func(address string, config node.Config)) error {
	config, err := nodeConfig(c)
	if err != nil {
		return err
	}
	config.Security.OwnerToken = ownerToken
	defer outliveTheLogReader()()
	log := newLogQueue(c.App.ErrWriter)
	go log.run(config.Logger)
	defer log.close()
	if config.Logger, err = flags.NewLoggerTo(c, log); err != nil {
		return err
	}
	defer captureLibraryLogs(config.Logger)()
	config.DroppedLogLines = log.dropped.Load
	config.Exit = func(code int) {
		log.close()
		os.Exit(code)
	}
	restore, err := sizeMemory(c, &config, containerMemoryLimit)
	if err != nil {
		return err
	}
	defer restore()
	config.Ready = func(running *node.Running) { ready(running.Address, config) }
	defer node.PaceCollector(c.Context)()
	return exit.Unattended(runWithTraces(c, config))
}

// Check returns the error with which serve would refuse these arguments, or the settings in the file that they name. It starts
// nothing. The settings may be meant for another machine, so it looks neither for the files that they name nor for S3 credentials.
func Check(ctx context.Context, args []string) error {
	checking := Command()
	checking.Action = cmd.Plain(func(c *cli.Context) error {
		config, err := readConfig(c)
		if err != nil {
			return err
		}
		if a := &config.Archive; strings.HasPrefix(a.To, "s3://") {
			a.To, a.S3Endpoint, a.S3Region, a.S3Profile, a.S3UseRole = os.TempDir(), "", "", "", false
		}
		return validate(c, config)
	})
	return runCommand(ctx, checking, args, io.Discard)
}

// allowingEmpty lets every flag be empty, which is how a deployment template turns an option off. node.Config validates them.
func allowingEmpty(list []flags.Flag) []flags.Flag {
	for i, f := range list {
		list[i] = f.AllowEmpty()
	}
	return list
}

func nodeConfig(c *cli.Context) (node.Config, error) {
	config, err := readConfig(c)
	if err != nil {
		return config, err
	}
	return config, validate(c, config)
}

func validate(c *cli.Context, config node.Config) error {
	if err := config.Validate(); err != nil {
		return exit.Usagef(c, "--%s", err)
	}
	return nil
}

func readConfig(c *cli.Context) (node.Config, error) {
	config := node.DefaultConfig()
	config.DataDir, config.Listen, config.Name = c.String("data"), c.String("listen"), c.String("name")
	config.Advertise = c.String("advertise")
	if text := c.String("peers"); text != "" {
		peers, err := node.ParsePeers(text)
		if err != nil {
			return config, exit.Usagef(c, "--peers: %s", err)
		}
		config.Peers = peers
	}
	config.Join, config.ClusterSecretFile = c.StringSlice("join"), c.String("cluster-secret-file")
	config.Insecure, config.CORSOrigins = c.Bool("insecure"), c.StringSlice("cors-origin")
	security, err := securityConfig(c)
	if err != nil {
		return config, err
	}
	config.AdditionalSecretFile, config.Security = c.String("additional-cluster-secret-file"), security
	config.AllowedHosts, config.Locality = c.StringSlice("allowed-host"), c.String("locality")
	config.HomeRegion, config.StandbyRegion = c.String("home-region"), c.String("standby-region")
	config.Shards, config.AutoSplit = c.Int("shards"), !c.IsSet("shards")
	config.MaxPayloadBytes = c.Int("max-payload-bytes")
	config.MaxFiresPerDay, config.TZData = c.Int("max-fires-per-day"), c.String("tzdata")
	config.CacheBytes, config.MemTableBytes = c.Int64("cache-bytes"), c.Int64("memtable-bytes")
	config.RowCacheBytes = c.Int64("row-cache-bytes")
	config.ClockStepLimit, config.ClockHold = c.Duration("clock-step-limit"), c.Duration("clock-hold")
	if c.IsSet("virtual-clock") {
		begin, err := flags.ParseTime(c.String("virtual-clock"))
		if err != nil {
			return config, exit.Usagef(c, "--virtual-clock: %s", err)
		}
		config.VirtualClock = begin.AsTime()
	}
	config.VerifyEvery, config.VerifyCPUPercent = c.Duration("verify-every"), c.Int("verify-cpu-percent")
	if config.VerifyCPUPercent == 0 { // a Config would take 0 for the default
		return config, exit.Usagef(c, "--verify-cpu-percent must be between 1 and 100; to turn background checks off, use --verify-every 0")
	}
	config.DiskReserveBytes = c.Int64("disk-reserve-bytes")
	config.EventRetention, config.EventRetentionBytes = c.Duration("event-retention"), c.Int64("event-retention-bytes")
	if config.EventRetention == 0 || config.EventRetentionBytes == 0 { // a Config would take 0 for the default
		return config, exit.Usagef(c, "--event-retention and --event-retention-bytes cannot be 0: events are always kept, and always limited")
	}
	config.SnapshotRateBytes, config.CatchUpLogBytes = c.Int64("snapshot-rate-bytes"), c.Int64("catch-up-log-bytes")
	if config.SnapshotRateBytes == 0 || config.CatchUpLogBytes == 0 { // a Config would take 0 for the default
		return config, exit.Usagef(c, "--snapshot-rate-bytes and --catch-up-log-bytes cannot be 0: both are always limited")
	}
	if config.Archive, err = archiveConfig(c); err != nil {
		return config, err
	}
	config.RaiseLevelAfter, config.PackLeaders = c.Duration("raise-level-after"), c.Bool("pack-leaders")
	config.ShutdownTimeout, config.EtcdSocket = c.Duration("shutdown-timeout"), c.String("etcd-socket")
	config.PprofListen, config.Connectors = c.String("pprof-listen"), connectorsOf(c)
	config.Logger, err = flags.NewLogger(c)
	return config, err
}

// runWithTraces runs a node, and exports its traces if the environment asks for that. The last spans are sent after the node has stopped.
func runWithTraces(c *cli.Context, config node.Config) error {
	provider, stop, err := startTracing(c.Context, tracedServer{Node: config.Name, Version: node.Version}, config.Logger)
	if err != nil {
		return exit.Usagef(c, "%s", err)
	}
	defer stop()
	config.TracerProvider = provider
	return node.Run(c.Context, config)
}
