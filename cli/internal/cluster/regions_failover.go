package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// surveyTimeout bounds the dry run at each address, some of which may belong to the lost region.
	surveyTimeout = 30 * time.Second
	// stepTimeout is how long a node may be unavailable during the failover before the command says so.
	stepTimeout = time.Minute
)

func failoverCommand(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "failover", Usage: "Make the standby region the home after the home is lost",
		Description: "Writes that had not reached the standby are lost, and the old home's data directories can never rejoin. The\n" +
			"command shows the possible loss and asks for the region's name. The cluster then starts in quarantine. Once it\n" +
			"has begun, a failover can only be completed: if the command is interrupted, repeat it. --addr must include a\n" +
			"node of the standby region.\n\n" +
			"An old home that is only cut off keeps accepting writes and running jobs. Stop it, or cut off its clients, first.",
		Examples: `# See what would be lost, then fail over.
			carillon region failover --to us --dry-run
			carillon region failover --to us --old-home-stopped`,
		Flags: []flags.Flag{
			flags.String("to", "`REGION` that becomes the home").Required(),
			flags.Bool("old-home-stopped", "Confirm that the old home's nodes are stopped, or that no client can reach them"),
			flags.Bool("dry-run", "Show the possible loss, but change nothing"),
			flags.Bool("accept-lost-shards", "Recreate the shards that have no copy in the region, without their jobs"),
			flags.Bool("yes", "Do not ask for confirmation"),
		},
		Action:  cmd.Remote(func(ctx context.Context, c *cmd.Call) error { return failOver(ctx, c, dial) }),
		Timeout: connection.PollTimeout,
	}
}

func failOver(ctx context.Context, c *cmd.Call, dial connection.Dialer) error {
	req := &carillonv1.FailOverRequest{
		To: c.String("to"), DryRun: true, OldHomeStopped: c.Bool("old-home-stopped"), AcceptLostShards: c.Bool("accept-lost-shards"),
	}
	if !c.Bool("dry-run") && !req.OldHomeStopped {
		return c.Usagef("--old-home-stopped is required: stop the old home's nodes or cut off their clients first, " +
			"because they keep running jobs otherwise; --dry-run shows the possible loss")
	}
	nodes, err := dialEach(c, dial)
	defer nodes.close()
	if err != nil {
		return err
	}
	node, plan, err := nodes.survey(ctx, req)
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return errors.Join(printPlan(c.Print, plan), warnOfOldHome(c.Print.Notices, plan))
	}
	if plan.GetPhase() == carillonv1.Failover_PHASE_PLANNED {
		if err := confirm(ctx, c, plan); err != nil {
			return err
		}
	}
	req.DryRun, req.PlanId = false, plan.GetPlanId()
	done, err := completeFailover(ctx, c, node, req)
	if err != nil {
		return err
	}
	done.RecoveryPoint, done.ControlTime = cmp.Or(done.RecoveryPoint, plan.GetRecoveryPoint()), cmp.Or(done.ControlTime, plan.GetControlTime())
	return printOutcome(c.Print, done)
}

// confirm shows a failover that has not begun, and returns an error unless the user agrees to it.
func confirm(ctx context.Context, c *cmd.Call, plan *carillonv1.Failover) error {
	print := *c.Print
	if print.JSON { // standard output is reserved for the outcome
		print.Out, print.JSON = print.Err, false
	}
	if err := errors.Join(printPlan(&print, plan), warnOfOldHome(print.Notices, plan)); err != nil {
		return err
	}
	switch {
	case c.Bool("yes"):
		return nil
	case !input.IsTerminal(c.App.Reader):
		return c.Usagef("nothing was changed: standard input is not a terminal, so confirm with --yes")
	}
	question := fmt.Sprintf("This cannot be undone. To continue, type the name of the new home (%s): ", plan.To)
	return flags.Confirm(ctx, c.App.Reader, print.Err, question, plan.To)
}

// completeFailover repeats the call until the failover is done. The node restarts on the way.
func completeFailover(ctx context.Context, c *cmd.Call, node *client.Client, req *carillonv1.FailOverRequest) (*carillonv1.Failover, error) {
	progress := progress{notices: c.Print.Notices}
	for {
		step, cancel := context.WithTimeout(ctx, stepTimeout)
		res, err := node.FailOver(step, req)
		cancel()
		// A confirmed replacement that was not needed must not begin later, when a node restarts.
		req.PlanId = cmp.Or(res.GetFailover().GetPlanId(), req.PlanId)
		switch f := res.GetFailover(); {
		case f.GetPhase() == carillonv1.Failover_PHASE_DONE:
			return f, nil
		case err == nil && f.GetMessage() != "":
			err = progress.show(fmt.Sprintf("failover to %s: %s (%s)", req.To, statename.Of(f.GetPhase()), f.Message))
		case err == nil:
			err = progress.show(fmt.Sprintf("failover to %s: %s", req.To, statename.Of(f.GetPhase())))
		case ctx.Err() == nil && isTemporary(err):
			err = progress.show("waiting for the node: " + err.Error())
		}
		if err == nil {
			err = connection.Sleep(ctx, connection.PollInterval)
		}
		if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return nil, fmt.Errorf("the failover did not finish within --timeout; repeat the command to complete it: %s", cmp.Or(progress.shown, err.Error()))
		}
		if err != nil {
			return nil, exit.WithProgress(err, "the failover may have begun; repeat the command to complete it")
		}
	}
}

func isTemporary(err error) bool {
	failed, ok := errors.AsType[*client.Error](err)
	return ok && (failed.Code == connect.CodeUnavailable || failed.Code == connect.CodeDeadlineExceeded)
}

// nodeClients has a client for each address. One client for all of them could move to a node of the wrong region.
type nodeClients struct {
	addresses []string
	clients   []*client.Client
}

// dialEach returns the clients that it has created even with an error.
func dialEach(c *cmd.Call, dial connection.Dialer) (nodes nodeClients, err error) {
	nodes.addresses = strings.Split(c.Server.Address(), ",")
	for _, address := range nodes.addresses {
		one := c.Server
		one.Addr = address
		api, err := dial.NewClient(c.Context, one, client.WithWarningHandler(c.Print.WarningHandler()))
		if err != nil {
			return nodes, err
		}
		nodes.clients = append(nodes.clients, api)
	}
	return nodes, nil
}

func (n nodeClients) close() {
	for _, api := range n.clients {
		_ = api.Close() // it never fails
	}
}

// survey makes a dry run at all addresses at once, and returns the first node that accepts it. Only nodes of the target region do.
func (n nodeClients) survey(ctx context.Context, req *carillonv1.FailOverRequest) (node *client.Client, plan *carillonv1.Failover, err error) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	var calls sync.WaitGroup
	var first sync.Once
	failures := make([]error, len(n.clients))
	for i, api := range n.clients {
		calls.Go(func() {
			res, err := api.FailOver(ctx, req)
			if failures[i] = err; err == nil {
				first.Do(func() { node, plan = api, res.Failover; cancel() })
			} else if len(n.clients) > 1 {
				failures[i] = fmt.Errorf("%s: %w", n.addresses[i], err)
			}
		})
	}
	if calls.Wait(); node == nil {
		return nil, nil, errors.Join(failures...)
	}
	return node, plan, nil
}
