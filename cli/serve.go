package cli

import (
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/memory"
	"github.com/carillon-scheduler/carillon/node"
)

func (p *program) serveCommand() *cli.Command { return withSettings(p.plainServeCommand()) }

// plainServeCommand returns serve without --config and the environment variables, which withSettings adds for every flag.
func (p *program) plainServeCommand() *cli.Command {
	d := node.DefaultConfig()
	sizes, clock, cluster := "memory:", "clock:", "cluster:"
	return &cli.Command{
		Name: "serve", Usage: "Run a server node",
		Description: "Serves Connect, gRPC, gRPC-Web and REST on one port. All state is stored in the data directory, where the file\n" +
			"\"address\" contains the listening address. SIGINT and SIGTERM shut the node down gracefully.\n\n" +
			"A flag overrides its environment variable, which overrides the file given with --config. BYTES may have a unit, as in 2GiB.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{
				Name: "data", Value: d.DataDir, Usage: "Data `DIRECTORY`",
			},
			&cli.StringFlag{
				Name: "listen", Value: d.Listen,
				Usage: "`ADDRESS` to listen on, as host:port; port 0 picks a free port",
			},
			&cli.StringFlag{
				Name: "advertise", Usage: "`ADDRESS` at which nodes and clients reach this node, as host or host:port (default: its --peers entry, or --listen)",
			},
			&cli.StringFlag{Name: "name", Value: d.Name, Usage: "`NAME` of the node"},
			&cli.StringFlag{
				Name: "peers", Category: cluster,
				Usage: "Initial `NODES` of the cluster, identical on each node: n1=host:port,n2=host:port,n3=host:port",
			},
			&cli.StringSliceFlag{
				Name: "join", Category: cluster, Usage: "Join an existing cluster through the node at this `ADDRESS`; repeatable",
			},
			&cli.StringFlag{
				Name: "locality", Category: cluster,
				Usage: "`LOCATION` of the node, as region=NAME,zone=NAME; replicas are spread over availability zones",
			},
			&cli.StringFlag{
				Name: "cluster-secret-file", Category: cluster,
				Usage: "`FILE` with the shared secret that authenticates nodes to each other",
			},
			&cli.StringFlag{
				Name: "additional-cluster-secret-file", Category: cluster,
				Usage: "`FILE` with a second secret to accept from other nodes while the secret is rotated",
			},
			&cli.Int64Flag{
				Name: "snapshot-rate-bytes", Category: cluster, Value: d.SnapshotRateBytes,
				Usage: "Send snapshots to new or lagging replicas at up to this many `BYTES` per second",
			},
			&cli.Int64Flag{
				Name: "catch-up-log-bytes", Category: cluster, Value: d.CatchUpLogBytes,
				Usage: "Keep up to this many `BYTES` of log on disk for replicas that are catching up from a snapshot",
			},
			&cli.BoolFlag{
				Name: "insecure", Usage: "Allow a non-loopback address without TLS or enforced authentication, and any host name or origin",
			},
			&cli.StringSliceFlag{Name: "cors-origin", Usage: "Allow browser requests from this `ORIGIN` (CORS); repeatable"},
			&cli.StringSliceFlag{
				Name: "allowed-host", Usage: "Accept requests for this host `NAME` in addition to localhost, such as a reverse proxy's name; repeatable",
			},
			&cli.IntFlag{Name: "shards", Value: d.Shards, Usage: "`NUMBER` of shards; used only on the first start"},
			&cli.IntFlag{Name: "max-payload-bytes", Value: d.MaxPayloadBytes, Usage: "Maximum payload size in `BYTES`"},
			&cli.IntFlag{
				Name: "max-fires-per-day", Usage: "Reject schedules that fire more than `N` times on their busiest day; 0 means no limit",
			},
			&cli.StringFlag{
				Name:  "tzdata",
				Usage: "`PATH` of a zoneinfo directory or zip file with newer time zone data (default: the built-in data)",
			},
			&cli.DurationFlag{
				Name: "verify-every", Value: d.VerifyEvery,
				Usage: "`INTERVAL` between consistency checks of each shard that this node leads; 0 disables them",
			},
			&cli.IntFlag{
				Name: "verify-cpu-percent", Value: d.VerifyCPUPercent,
				Usage: "`PERCENT` of one core that consistency checks may use on this node, from 1 to 100",
			},
			&cli.DurationFlag{Name: "event-retention", Value: d.EventRetention, Usage: "`DURATION` for which events are kept"},
			&cli.Int64Flag{
				Name: "event-retention-bytes", Value: d.EventRetentionBytes,
				Usage: "Remove the oldest events early when those of the shards that this node leads exceed this many `BYTES` on disk",
			},
			&cli.Int64Flag{
				Name: "disk-reserve-bytes", Value: d.DiskReserveBytes,
				Usage: "Reject new work while fewer `BYTES` are free on the data directory's disk; 0 reserves nothing, and -1 chooses by the disk's size",
			},
			&cli.DurationFlag{
				Name: "raise-level-after", Value: d.RaiseLevelAfter,
				Usage: "After an upgrade, enable new features once all nodes have supported them for this `DURATION`",
			},
			&cli.DurationFlag{
				Name: "shutdown-timeout", Value: d.ShutdownTimeout, Usage: "Maximum `DURATION` of a graceful shutdown",
			},
			&cli.StringFlag{
				Name: "etcd-socket", Usage: "Expose the embedded etcd on a Unix socket at this `PATH`, for operators (default: disabled)",
			},
			&cli.StringFlag{
				Name:  "pprof-listen",
				Usage: "Serve Go profiles under /debug/pprof/ at this loopback `ADDRESS`, such as 127.0.0.1:6060 (default: disabled)",
			},
			&cli.StringFlag{Name: "log-level", Value: "info", Usage: "Log `LEVEL`: debug, info, warn or error"},
			&cli.StringFlag{Name: "log-format", Value: "text", Usage: "Log `FORMAT`: text or json"},
			&cli.Int64Flag{
				Name: "memory-bytes", Category: sizes, DefaultText: "the container's limit",
				Usage: "Fit the caches that have no explicit size, and Go's memory limit, to this many `BYTES`",
			},
			&cli.Int64Flag{Name: "cache-bytes", Category: sizes, Value: d.CacheBytes, Usage: "Size of the block cache in `BYTES`"},
			&cli.Int64Flag{Name: "memtable-bytes", Category: sizes, Value: d.MemTableBytes, Usage: "Size of each memtable in `BYTES`"},
			&cli.Int64Flag{
				Name: "row-cache-bytes", Category: sizes, Value: d.RowCacheBytes, Usage: "Size of the cache of ready and leased executions in `BYTES`",
			},
			&cli.DurationFlag{
				Name: "clock-step-limit", Category: clock, Value: d.ClockStepLimit, Usage: "Suspend firing when the system clock jumps by more than this `DURATION`",
			},
			&cli.DurationFlag{
				Name: "clock-hold", Category: clock, Value: d.ClockHold,
				Usage: "`DURATION` that a single node waits after a clock jump before it trusts the new time",
			},
			&cli.StringFlag{
				Name: "virtual-clock", Category: clock,
				Usage: "For development: use a virtual clock that starts at this `TIME` and moves only with 'carillon clock advance' or 'set'",
			},
		}, securityFlags()...),
		Action: func(c *cli.Context) error {
			if err := checkArguments(c, ""); err != nil {
				return err
			}
			config, err := p.nodeConfig(c)
			if err != nil {
				return err
			}
			restore, err := sizeMemory(c, &config, memory.ContainerLimit)
			if err != nil {
				return err
			}
			defer restore()
			defer node.PaceCollector(c.Context)()
			return runWithTraces(c, config)
		},
	}
}

func (p *program) nodeConfig(c *cli.Context) (node.Config, error) {
	config := node.DefaultConfig()
	config.DataDir, config.Listen, config.Name = c.String("data"), c.String("listen"), c.String("name")
	config.Advertise = c.String("advertise")
	if text := c.String("peers"); text != "" {
		peers, err := node.ParsePeers(text)
		if err != nil {
			return config, usage(c, "--peers: %s", err)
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
	config.Shards, config.MaxPayloadBytes = c.Int("shards"), c.Int("max-payload-bytes")
	config.MaxFiresPerDay, config.TZData = c.Int("max-fires-per-day"), c.String("tzdata")
	config.CacheBytes, config.MemTableBytes = c.Int64("cache-bytes"), c.Int64("memtable-bytes")
	config.RowCacheBytes = c.Int64("row-cache-bytes")
	config.ClockStepLimit, config.ClockHold = c.Duration("clock-step-limit"), c.Duration("clock-hold")
	begin, err := instantFlag(c, "virtual-clock")
	if err != nil {
		return config, err
	}
	if begin != nil {
		config.VirtualClock = begin.AsTime()
	}
	config.VerifyEvery, config.VerifyCPUPercent = c.Duration("verify-every"), c.Int("verify-cpu-percent")
	if config.VerifyCPUPercent == 0 { // a Config would take 0 for the default
		return config, usage(c, "--verify-cpu-percent must be between 1 and 100; to turn background checks off, use --verify-every 0")
	}
	config.DiskReserveBytes = c.Int64("disk-reserve-bytes")
	config.EventRetention, config.EventRetentionBytes = c.Duration("event-retention"), c.Int64("event-retention-bytes")
	if config.EventRetention == 0 || config.EventRetentionBytes == 0 { // a Config would take 0 for the default
		return config, usage(c, "--event-retention and --event-retention-bytes cannot be 0: events are always kept, and always limited")
	}
	config.SnapshotRateBytes, config.CatchUpLogBytes = c.Int64("snapshot-rate-bytes"), c.Int64("catch-up-log-bytes")
	if config.SnapshotRateBytes == 0 || config.CatchUpLogBytes == 0 { // a Config would take 0 for the default
		return config, usage(c, "--snapshot-rate-bytes and --catch-up-log-bytes cannot be 0: both are always limited")
	}
	config.RaiseLevelAfter = c.Duration("raise-level-after")
	config.ShutdownTimeout, config.EtcdSocket = c.Duration("shutdown-timeout"), c.String("etcd-socket")
	config.PprofListen = c.String("pprof-listen")
	logger, err := newLogger(p.stderr, c.String("log-format"), c.String("log-level"))
	if err != nil {
		return config, usage(c, "%s", err)
	}
	config.Logger, config.Exit = logger, os.Exit
	if err := config.Validate(); err != nil {
		return config, usage(c, "--%s", err)
	}
	return config, nil
}

func newLogger(w io.Writer, format, level string) (*slog.Logger, error) {
	var at slog.Level
	if err := at.UnmarshalText([]byte(level)); err != nil {
		return nil, fmt.Errorf("--log-level must be debug, info, warn or error, is %q", level)
	}
	options := &slog.HandlerOptions{Level: at}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, options)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, options)), nil
	}
	return nil, fmt.Errorf("--log-format must be text or json, is %q", format)
}
