package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// workersCommands returns the workers command.
func (p *program) workersCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "workers", Usage: "Show connected workers",
		Description: "Workers do not register. Each node remembers the workers that have called it in the last five minutes.",
		Subcommands: []*cli.Command{p.clientCommand(cli.Command{
			Name: "list", Usage: "List the workers of the last five minutes, with their queues and last contact",
			Flags: []cli.Flag{&cli.StringFlag{Name: "queue", Usage: "List only workers that claim from this `QUEUE`"}, limitFlag()},
		}, p.listWorkers)},
	}}
}

func (p *program) listWorkers(ctx context.Context, c *call) error {
	res, err := c.client.ListWorkers(ctx, &carillonv1.ListWorkersRequest{Queue: c.String("queue")})
	if err != nil {
		return err
	}
	workers := func(yield func(*carillonv1.ConnectedWorker, error) bool) {
		for _, w := range res.GetWorkers() {
			if !yield(w, nil) {
				return
			}
		}
	}
	header := []string{"NAME", "QUEUES", "LAST CONTACT", "CLAIMS WAITING", "NODE"}
	more, err := list(c.print, "workers", workers, c.Int("limit"), header, func(w *carillonv1.ConnectedWorker) []string {
		return []string{
			w.GetName(), orDash(strings.Join(w.GetQueues(), ",")), instant(w.GetLastContactTime()), fmt.Sprint(w.GetWaitingClaims()),
			orDash(w.GetNode()),
		}
	})
	if err != nil {
		return err
	}
	if nodes := res.GetUnreachableNodes(); len(nodes) > 0 {
		p.warn("the workers of these nodes are missing, because the nodes are unreachable or not upgraded yet: %s; see carillon cluster status",
			strings.Join(nodes, ", "))
	}
	if res.GetIncomplete() {
		p.warn("the list is incomplete, because a node did not respond or has seen more workers than it can list; try again later")
	}
	return p.printTruncated(c, more)
}
