// Package cli implements the carillon command. It turns flags and files into calls of the client library or into a node's
// configuration, and prints the responses as tables or JSON. All decisions about jobs are left to the server.
//
// Run is the only entry point, and main calls it once. Run waits for the goroutines and processes that it starts.
//
// This package assembles the command tree, and has a few small commands. Each larger group is a package under internal, and
// internal/cmd explains how to declare a command.
//
// The package is not stable: any release may change it.
package cli

import (
	"context"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/access"
	"github.com/carillon-scheduler/carillon/cli/internal/activity"
	"github.com/carillon-scheduler/carillon/cli/internal/backups"
	"github.com/carillon-scheduler/carillon/cli/internal/cluster"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/crontab"
	"github.com/carillon-scheduler/carillon/cli/internal/demo"
	"github.com/carillon-scheduler/carillon/cli/internal/events"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/cli/internal/jobs"
	"github.com/carillon-scheduler/carillon/cli/internal/outbox"
	"github.com/carillon-scheduler/carillon/cli/internal/queues"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/cli/internal/worker"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node"
)

// Run runs the command line in args, whose first element is the program's name, and returns the exit code. The codes are listed
// in docs/reference/cli.md. Cancelling ctx interrupts the command.
func Run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	name := "carillon"
	if len(args) > 0 {
		name = args[0]
	}
	return cmd.Run(ctx, newApp(name, client.New, args...), args, stdin, stdout, stderr)
}

// newApp returns the command tree of a program that was invoked by name. Commands get their clients from dial. Given the
// words of a command line, it builds only what that line needs.
func newApp(name string, dial connection.Dialer, words ...string) *cli.App {
	completion := completionCommand()
	if slices.Contains(words, completion.Name) {
		words = nil // The script for fish lists every command and flag.
	}
	return cmd.NewApp(&cmd.Command{
		Name: "carillon", Usage: "A distributed job scheduler in one binary",
		Examples: `# Start a server.
			carillon serve
			# In another terminal, create a job and run it with a worker.
			carillon jobs create --in 5s --payload hello
			carillon work --queue default -- cat`,
		Sections: []cmd.Section{
			{Heading: "get started:", Names: "serve jobs work demo"},
			{Heading: "schedule and deliver jobs:", Names: "apply schedule cron convert relay outbox"},
			{Heading: "monitor and troubleshoot:", Names: "tasks executions dead-letters workers throughput events notify"},
			{Heading: "limit and pause:", Names: "queues tenants pause"},
			{Heading: "operate a cluster:", Names: "cluster backup region reconcile"},
			{Heading: "secure a cluster:", Names: "auth tokens bindings certs encryption audit"},
			{Heading: "test and measure:", Names: "clock bench"},
			{Heading: "set up the command line:", Names: "contexts completion version"},
		},
		Subcommands: []*cmd.Command{
			serve.Command(),
			crontab.Command(dial),
			demo.Command(name),
			worker.WorkCommand(dial),
			worker.RelayCommand(dial),
			outbox.Command(dial),
			benchCommand(),
			jobfiles.ApplyCommand(),
			jobs.Command(),
			jobs.ScheduleCommand(),
			activity.TasksCommand(),
			executions.Command(),
			executions.DeadLettersCommand(),
			queues.Command(),
			activity.ThroughputCommand(),
			queues.TenantsCommand(),
			queues.PauseCommand(),
			cluster.Command(),
			cluster.RegionCommand(dial),
			cluster.ClockCommand(),
			activity.WorkersCommand(),
			events.Command(dial),
			events.NotifyCommand(dial),
			backups.Command(),
			jobs.ReconcileCommand(),
			jobfiles.ConvertCommand(),
			access.AuthCommand(),
			access.TokensCommand(),
			access.BindingsCommand(),
			access.AuditCommand(),
			access.CertsCommand(),
			cluster.EncryptionCommand(),
			contextsCommand(dial),
			versionCommand(),
			completion,
		},
	}, node.Version, dial, words...)
}
