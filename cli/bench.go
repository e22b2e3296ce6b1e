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

	"github.com/carillon-scheduler/carillon/bench"
	"github.com/carillon-scheduler/carillon/internal/usertext"
)

// benchGCPercent makes the benchmark collect garbage less often, because it shares the CPU with the server that it measures.
const benchGCPercent = 400

// maxBenchTokenBytes limits the token file, as the Go client does.
const maxBenchTokenBytes = 64 << 10

// ownDefault is the default shown in help for flags whose default depends on the workload.
const ownDefault = "depends on the workload"

// benchCommand returns the command that benchmarks an existing server or a temporary one.
func benchCommand() *cli.Command {
	return &cli.Command{
		Name:        "bench",
		Usage:       "Benchmark a server and verify that every job is delivered correctly",
		ArgsUsage:   "WORKLOAD",
		Description: benchDescription(),
		Flags: append([]cli.Flag{
			&cli.IntFlag{Name: "nodes", Value: 1, Usage: "`NUMBER` of nodes to start"},
			&cli.IntFlag{Name: "shards", Usage: "`NUMBER` of shards for the servers that the benchmark starts", DefaultText: "the server's default"},
			&cli.IntFlag{Name: "n", Usage: "`NUMBER` of jobs; with the workload 'all', the maximum for each workload", DefaultText: ownDefault},
			&cli.IntFlag{Name: "keys", Usage: "`NUMBER` of fairness keys to distribute each tenant's jobs over", DefaultText: "none"},
			&cli.IntFlag{Name: "rate", Usage: "`NUMBER` of jobs due per second, for the workloads due, lateness, peak and scale", DefaultText: ownDefault},
			&cli.DurationFlag{
				Name:  "for",
				Usage: "`DURATION` of the measurement: how long jobs come due, idle samples, backlog times claims, or each kind of read runs", DefaultText: ownDefault,
			},
			&cli.DurationFlag{Name: "interval", Usage: "`INTERVAL` between a job's occurrences, for the workloads recurring and soak", DefaultText: "1m; 10s for soak"},
			&cli.BoolFlag{Name: "cron", Usage: "Give the recurring workload's jobs a cron expression with jitter instead of an interval"},
			&cli.BoolFlag{Name: "go-worker", Usage: "Run the jobs of due, lateness or burst with the Go client's worker instead of the benchmark's own claim loops"},
			&cli.BoolFlag{Name: "secure", Usage: "Start the servers with TLS and enforced authentication, and call them with API tokens"},
			&cli.BoolFlag{Name: "encrypt", Usage: "Start the servers with encryption at rest"},
			&cli.StringFlag{Name: "target", Usage: "`URL` of a running server to measure instead of starting one"},
			&cli.IntFlag{Name: "repeat", Usage: "Run the workload `N` times and report the median", DefaultText: "1, or 3 for the workload 'all'"},
			&cli.StringFlag{
				Name: "output", Aliases: []string{"o"}, Value: "table",
				Usage: "Output `FORMAT`: table, or json with one result per line",
			},
		}, targetFlags()...),
		Action: runBench,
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
		return usage(c, "specify one workload: %s or %s", strings.Join(bench.Workloads(), ", "), bench.All)
	}
	output := c.String("output")
	if output != "table" && output != "json" {
		return usage(c, "--output must be table or json, is %q", output)
	}
	config := bench.Config{
		Workload: c.Args().First(),
		Nodes:    c.Int("nodes"),
		Shards:   c.Int("shards"),
		N:        c.Int("n"),
		Keys:     c.Int("keys"),
		Rate:     c.Int("rate"),
		For:      c.Duration("for"),
		Interval: c.Duration("interval"),
		Cron:     c.Bool("cron"),
		GoWorker: c.Bool("go-worker"),
		Secure:   c.Bool("secure"),
		Encrypt:  c.Bool("encrypt"),
		Target:   c.String("target"),
		Repeat:   c.Int("repeat"),
		JSON:     output == "json",
		Log:      slog.New(slog.NewTextHandler(c.App.ErrWriter, nil)),
	}
	if err := config.Validate(); err != nil {
		return usage(c, "%v", err)
	}
	if err := setTargetCredentials(c, &config); err != nil {
		return err
	}
	debug.SetGCPercent(benchGCPercent)
	return bench.Run(c.Context, config, c.App.Writer)
}

// targetFlags returns the flags for the credentials of --target. There is no --addr, so that neither CARILLON_ADDR nor the current
// context can direct a benchmark at a server that is in use.
func targetFlags() []cli.Flag {
	return slices.DeleteFunc(serverFlags(""), func(f cli.Flag) bool { return f.Names()[0] == "addr" })
}

// setTargetCredentials gives config the credentials that another command would use with --addr in place of --target.
func setTargetCredentials(c *cli.Context, config *bench.Config) error {
	if config.Target == "" {
		for _, f := range targetFlags() {
			name := f.Names()[0]
			if _, inherited := os.LookupEnv(variableOf(name)); c.IsSet(name) && !inherited {
				return usage(c, "--%s needs --target; --secure generates credentials for the servers that the benchmark starts", name)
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
	server, err := (&program{stderr: c.App.ErrWriter}).resolveConnection(withAddr)
	if err != nil {
		return err
	}
	config.Target, config.Token, config.PlaintextToken = server.Addr, server.Token, server.PlaintextToken
	if server.usesTLSFiles() {
		if config.TLS, err = server.tlsConfig(); err != nil {
			return usage(c, "%s", err)
		}
	}
	if server.TokenFile != "" {
		token, err := usertext.ReadFile(server.TokenFile, maxBenchTokenBytes)
		if err != nil {
			return usage(c, "--token-file: %s", err)
		}
		if config.Token = strings.TrimSpace(string(token)); config.Token == "" {
			return usage(c, "--token-file: the file is empty")
		}
	}
	return nil
}
