package cli

import (
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/bench"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// benchGCPercent makes the benchmark collect garbage less often, because it shares the CPU with the server that it measures.
const benchGCPercent = 400

// maxBenchTokenBytes limits the token file, as the Go client does.
const maxBenchTokenBytes = 64 << 10

// ownDefault is the default shown in help for flags whose default depends on the workload.
const ownDefault = "depends on the workload"

// benchCommand returns the command that benchmarks an existing server or a temporary one.
func benchCommand() *cmd.Command {
	return &cmd.Command{
		Name: "bench", Usage: "Benchmark a server and verify that every job is delivered correctly", ArgsUsage: "WORKLOAD",
		Description: benchDescription(),
		Examples: `# Measure lateness with 1,000 jobs due per second.
			carillon bench lateness --rate 1000 --for 30s`,
		Sections: []cmd.Section{
			{Heading: cmd.Common, Names: "n rate for target"},
			{Heading: "servers:", Names: "nodes shards secure encrypt dir"},
			{Heading: "workload:", Names: "keys interval cron go-worker skew outage queue-concurrency hashed-ids"},
		},
		Flags: append([]flags.Flag{
			flags.Int("nodes", "`NUMBER` of nodes to start").Default(1),
			flags.Int("shards", "`NUMBER` of shards for the servers that the benchmark starts").DefaultText("the server's default; for scale, enough for --n"),
			flags.Int("n", "`NUMBER` of jobs; with the workload 'all', the maximum for each workload").DefaultText(ownDefault),
			flags.Int("keys", "`NUMBER` of fairness keys to distribute each tenant's jobs over").DefaultText("none"),
			flags.Int("rate", "`NUMBER` of jobs due per second, for the workloads due, lateness, peak and scale").DefaultText(ownDefault),
			flags.Duration("for", "`DURATION` of the measurement: how long jobs come due, idle samples, backlog times claims, or each kind of read runs").
				DefaultText(ownDefault),
			flags.Duration("interval", "`INTERVAL` between a job's occurrences, for the workloads recurring and soak").DefaultText("1m; 10s for soak"),
			flags.Bool("cron", "Give the recurring workload's jobs a cron expression with jitter instead of an interval"),
			flags.Bool("go-worker", "Run the jobs of due, lateness or burst with the Go client's worker instead of the benchmark's own claim loops"),
			flags.Bool("skew", "In the due workload, distribute the jobs over the tenants by Zipf's law instead of evenly"),
			flags.Duration("outage", "In the due and recurring workloads, start the workers this `DURATION` after the first job is due, and report how long they take to catch up").DefaultText("none"),
			flags.Int("queue-concurrency", "In the due workload, limit each queue to `N` running executions").DefaultText("no limit"),
			flags.String("dir", "`DIRECTORY` in which scale keeps its store and progress, so that the same command resumes it").DefaultText("a temporary one"),
			flags.Bool("hashed-ids", "Give the jobs of scale ids that are derived from idempotency keys instead of time-ordered ones"),
			flags.Bool("secure", "Start the servers with TLS and enforced authentication, and call them with API tokens"),
			flags.Bool("encrypt", "Start the servers with encryption at rest"),
			flags.String("target", "`URL` of a running server to measure instead of starting one"),
			flags.Int("repeat", "Run the workload `N` times and report the median").DefaultText("1, or 3 for the workload 'all'").AllowEmpty(),
			flags.String("output", "Output `FORMAT`: table, or json with one result per line").Alias("o").Default("table"),
		}, targetFlags()...),
		Action: cmd.Plain(runBench), AnyArgs: true,
	}
}

func benchDescription() string {
	var b strings.Builder
	b.WriteString("Without --target, starts a temporary server with default settings and stops it afterwards.\n" +
		"The command fails if a job was lost, duplicated, delivered early or altered. Workloads:\n\n")
	for _, name := range bench.Workloads() {
		fmt.Fprintf(&b, "  %-11s %s\n", name, bench.Describe(name))
	}
	fmt.Fprintf(&b, "  %-11s %s\n", bench.All, "run the main workloads and report their figures in one table; due and burst use the Go client's worker")
	return b.String()
}

func runBench(c *cli.Context) error {
	if c.NArg() != 1 {
		return exit.Usagef(c, "specify one workload: %s or %s", strings.Join(bench.Workloads(), ", "), bench.All)
	}
	print, err := flags.NewPrinter(c)
	if err != nil {
		return err
	}
	config := bench.Config{
		Workload:         c.Args().First(),
		Nodes:            c.Int("nodes"),
		Shards:           c.Int("shards"),
		N:                c.Int("n"),
		Keys:             c.Int("keys"),
		Rate:             c.Int("rate"),
		For:              c.Duration("for"),
		Interval:         c.Duration("interval"),
		Cron:             c.Bool("cron"),
		GoWorker:         c.Bool("go-worker"),
		Outage:           c.Duration("outage"),
		Skew:             c.Bool("skew"),
		QueueConcurrency: c.Int("queue-concurrency"),
		Dir:              c.String("dir"),
		HashedIDs:        c.Bool("hashed-ids"),
		Secure:           c.Bool("secure"),
		Encrypt:          c.Bool("encrypt"),
		Target:           c.String("target"),
		Repeat:           c.Int("repeat"),
		JSON:             print.JSON,
		Log:              slog.New(slog.NewTextHandler(c.App.ErrWriter, nil)),
	}
	if err := config.Validate(); err != nil {
		return exit.Usagef(c, "%v", err)
	}
	if err := setTargetCredentials(c, &config); err != nil {
		return err
	}
	debug.SetGCPercent(benchGCPercent)
	ctx, stop := serve.UntilHangup(c.Context)
	defer stop()
	return bench.Run(ctx, config, c.App.Writer)
}

// targetFlags returns the flags for the credentials of --target. There is no --addr, so that neither CARILLON_ADDR nor the current
// context can direct a benchmark at a server that is in use.
func targetFlags() []flags.Flag {
	return slices.DeleteFunc(connection.Flags(flags.ConnectionHeading), func(f flags.Flag) bool { return f.Name == "addr" })
}

// setTargetCredentials gives config the credentials that another command would use with --addr in place of --target.
func setTargetCredentials(c *cli.Context, config *bench.Config) error {
	if config.Target == "" {
		for _, f := range targetFlags() {
			name := f.Name
			if _, inherited := os.LookupEnv(flags.Variable(name)); c.IsSet(name) && !inherited {
				return exit.Usagef(c, "--%s needs --target; --secure generates credentials for the servers that the benchmark starts", name)
			}
		}
		return nil
	}
	addr := flag.NewFlagSet("target", flag.ContinueOnError)
	addr.String("addr", "", "")
	if err := addr.Set("addr", config.Target); err != nil {
		return err
	}
	withAddr := cli.NewContext(c.App, addr, c)
	withAddr.Command = c.Command
	server, err := connection.Resolve(withAddr)
	if err != nil {
		return err
	}
	config.Target, config.Token, config.PlaintextToken = server.Addr, server.Token, server.PlaintextToken
	if server.UsesTLSFiles() {
		if config.TLS, err = server.TLSConfig(); err != nil {
			return exit.Usagef(c, "%s", err)
		}
	}
	if server.TokenFile != "" {
		token, err := usertext.ReadFile(server.TokenFile, maxBenchTokenBytes)
		if err != nil {
			return exit.Usagef(c, "--token-file: %s", err)
		}
		if config.Token = strings.TrimSpace(string(token)); config.Token == "" {
			return exit.Usagef(c, "--token-file: the file is empty")
		}
	}
	return nil
}
