package activity

import (
	"context"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// WorkersCommand declares the workers command.
func WorkersCommand() *cmd.Command {
	return &cmd.Command{
		Name: "workers", Usage: "Show connected workers",
		Description: "Workers do not register. Each node remembers the workers that have called it in the last five minutes.",
		Examples: `# Show the connected workers.
			carillon workers list`,
		Subcommands: []*cmd.Command{{
			Name: "list", Usage: "List the workers of the last five minutes, with their queues and state",
			Description: "A worker is waiting if it has a free slot and is asking for work, and busy if it runs executions and is not.\n" +
				"Otherwise it is idle, and absent after a minute without a call.",
			Examples: `# Check whether any worker serves the mail queue.
				carillon workers list --queue mail`,
			Flags:  []flags.Flag{flags.String("queue", "List only workers that claim from this `QUEUE`"), flags.Limit},
			Action: cmd.Remote(listWorkers),
		}},
	}
}

func listWorkers(ctx context.Context, c *cmd.Call) error {
	res, err := c.Client.ListWorkers(ctx, &carillonv1.ListWorkersRequest{Queue: c.String("queue")})
	if err != nil {
		return err
	}
	workers := output.Items(res.GetWorkers())
	header := []string{"NAME", "QUEUES", "LAST CONTACT", "CLAIMS WAITING", "NODE", "STATE", "RUNNING"}
	more, err := output.List(c.Print, "workers", workers, c.Int("limit"), header, func(w *carillonv1.ConnectedWorker) []string {
		return []string{
			w.GetName(), cell.OrDash(strings.Join(w.GetQueues(), ",")), cell.Time(w.GetLastContactTime()), fmt.Sprint(w.GetWaitingClaims()),
			cell.OrDash(w.GetNode()), cell.EnumOrDash(w.GetState()), fmt.Sprint(w.GetRunning()),
		}
	})
	if err != nil {
		return err
	}
	if nodes := res.GetUnreachableNodes(); len(nodes) > 0 {
		c.Print.Warnf("the workers of these nodes are missing, because the nodes are unreachable: %s; see carillon cluster status",
			strings.Join(nodes, ", "))
	}
	if res.GetIncomplete() {
		c.Print.Warnf("the list is incomplete, because a node did not respond or has seen more workers than it can list; try again later")
	}
	return c.PrintTruncated(more)
}
