package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// operateTimeout is the default timeout of long-running commands. Rebuilding large replicas takes minutes.
	operateTimeout = 30 * time.Minute
	// operateEvery is the interval at which long-running commands poll for progress.
	operateEvery = 500 * time.Millisecond
)

// operateCommands returns the commands that change the cluster and wait for the change to finish.
func (p *program) operateCommands() []*cli.Command {
	return []*cli.Command{
		p.longCommand(cli.Command{
			Name: "transfer", Usage: "Transfer shard leadership to another node",
			Description: "Select shards with --shard, or all shards that a node leads with --from. Without --to, they are spread over\n" +
				"the other nodes. The cluster rebalances leadership automatically; to keep a node from leading, drain it.",
			Flags: []cli.Flag{
				&cli.UintSliceFlag{Name: "shard", Usage: "`SHARD` to transfer; repeatable"},
				&cli.StringFlag{Name: "from", Usage: "Transfer the shards that this `NODE` leads"},
				&cli.StringFlag{Name: "to", Usage: "`NODE` that becomes the leader (default: any eligible node)"},
			},
		}, p.transferLeader),
		p.longCommand(cli.Command{
			Name: "drain", Usage: "Move replicas and leadership off a node before maintenance or removal", ArgsUsage: "NODE",
			Description: "In a three-node cluster only leadership moves, because every shard needs a replica on each node.",
		}, p.changingNode("drain", func(ctx context.Context, c *call, node string) (*carillonv1.NodeChange, error) {
			return c.client.DrainNode(ctx, &carillonv1.DrainNodeRequest{Node: node})
		})),
		p.longCommand(cli.Command{
			Name: "undrain", Usage: "Let a drained node hold replicas and lead shards again", ArgsUsage: "NODE",
		}, p.changingNode("undrain", func(ctx context.Context, c *call, node string) (*carillonv1.NodeChange, error) {
			return c.client.UndrainNode(ctx, &carillonv1.UndrainNodeRequest{Node: node})
		})),
		p.longCommand(cli.Command{
			Name: "remove-node", Usage: "Permanently remove a drained or dead node from the cluster", ArgsUsage: "NODE",
		}, p.changingNode("remove-node", func(ctx context.Context, c *call, node string) (*carillonv1.NodeChange, error) {
			return c.client.RemoveNode(ctx, &carillonv1.RemoveNodeRequest{Node: node})
		})),
		p.longCommand(cli.Command{
			Name: "replace-store", Usage: "Declare a dead node's store lost, so that its replicas are rebuilt elsewhere now", ArgsUsage: "NODE",
		}, p.changingNode("replace-store", func(ctx context.Context, c *call, node string) (*carillonv1.NodeChange, error) {
			return c.client.ReplaceStore(ctx, &carillonv1.ReplaceStoreRequest{Node: node})
		})),
	}
}

// longCommand is like clientCommand, but --timeout defaults to operateTimeout.
func (p *program) longCommand(c cli.Command, action func(context.Context, *call) error) *cli.Command {
	command := p.clientCommand(c, action)
	for _, f := range command.Flags {
		if timeout, ok := f.(*cli.DurationFlag); ok && timeout.Name == "timeout" {
			timeout.Value = operateTimeout
		}
	}
	return command
}

// changingNode returns an action that repeats a request until the node change is done. It prints progress and the result.
func (p *program) changingNode(
	what string, request func(context.Context, *call, string) (*carillonv1.NodeChange, error),
) func(context.Context, *call) error {
	return func(ctx context.Context, c *call) error {
		var last *carillonv1.NodeChange
		reported := ""
		for {
			change, err := request(ctx, c, c.Args().First())
			switch {
			case err != nil && last != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
				return errors.Join(p.showChange(c, last), notDone(what, last.GetMessage()))
			case err != nil && last != nil:
				return continuing(err, what)
			case err != nil:
				return err
			case change.GetDone():
				return p.showChange(c, change)
			}
			if text := change.GetMessage(); text != reported {
				reported = text
				if err := printLine(p.stderr, "%s: %s", change.GetNode(), text); err != nil {
					return err
				}
			}
			if last = change; !wait(ctx, operateEvery) {
				if errors.Is(ctx.Err(), context.DeadlineExceeded) {
					return errors.Join(p.showChange(c, last), notDone(what, last.GetMessage()))
				}
				return continuing(ctx.Err(), what)
			}
		}
	}
}

// notDone returns the error for an operation that is still running on the server when --timeout expires.
func notDone(what, message string) error {
	return fmt.Errorf("%s did not finish within --timeout and continues in the background: %s", what, message)
}

// wait returns false if ctx ends before d has passed.
func wait(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

func (p *program) showChange(c *call, change *carillonv1.NodeChange) error {
	return c.print.message(change, func() [][]string {
		return [][]string{
			{"node", change.GetNode()}, {"store", change.GetStoreId()}, {"state", stateText(change.GetState())},
			{"done", fmt.Sprint(change.GetDone())}, {"leads", fmt.Sprint(change.GetShardsLed())},
			{"replicas", fmt.Sprint(change.GetReplicas())}, {"staying", fmt.Sprint(change.GetStaying())},
			{"note", orDash(change.GetMessage())},
		}
	})
}

func stateText(s carillonv1.StoreState) string {
	if s == carillonv1.StoreState_STORE_STATE_UNSPECIFIED {
		return "-"
	}
	return strings.ToLower(strings.TrimPrefix(s.String(), "STORE_STATE_"))
}

func (p *program) transferLeader(ctx context.Context, c *call) error {
	req := &carillonv1.TransferLeaderRequest{Shards: uint32sFlag(c.Context, "shard"), From: c.String("from"), To: c.String("to")}
	if len(req.Shards) == 0 && req.From == "" {
		return usage(c.Context, "specify the shards: --shard SHARD, or --from NODE for all shards that a node leads")
	}
	return p.transferUntilDone(ctx, c, req)
}

// transferAttempts is the number of retries of a failed leadership transfer. It is small because an operator should investigate
// anything that blocks a transfer for more than a few seconds.
const transferAttempts = 5

// transferUntilDone requests the transfers, retries the incomplete ones, and prints the result for all requested shards.
func (p *program) transferUntilDone(ctx context.Context, c *call, req *carillonv1.TransferLeaderRequest) error {
	res, err := c.client.TransferLeader(ctx, req)
	if err != nil {
		return err
	}
	reported := 0
	for range transferAttempts {
		again := &carillonv1.TransferLeaderRequest{From: req.GetFrom(), To: req.GetTo()}
		at := map[uint32]*carillonv1.LeaderTransfer{}
		for _, t := range res.GetTransfers() {
			if !t.GetDone() {
				again.Shards = append(again.Shards, t.GetShard())
				at[t.GetShard()] = t
			}
		}
		if len(at) == 0 || !wait(ctx, operateEvery) {
			break
		}
		if len(at) != reported {
			reported = len(at)
			if _, err := fmt.Fprintf(p.stderr, "%d of %d shards have not been transferred yet\n", reported, len(res.GetTransfers())); err != nil {
				return err
			}
		}
		next, err := c.client.TransferLeader(ctx, again)
		if err != nil {
			return err
		}
		mergeTransfers(at, next.GetTransfers())
	}
	return errors.Join(showTransfers(c, res), transferError(res))
}

// mergeTransfers updates the transfers in at, which is keyed by shard, with the results of a retry. It ignores other shards.
func mergeTransfers(at map[uint32]*carillonv1.LeaderTransfer, results []*carillonv1.LeaderTransfer) {
	for _, a := range results {
		if t := at[a.GetShard()]; t != nil {
			t.To, t.Done, t.Reason = a.GetTo(), a.GetDone(), a.GetReason()
		}
	}
}

func showTransfers(c *call, res *carillonv1.TransferLeaderResponse) error {
	return c.print.message(res, func() [][]string {
		rows := [][]string{{"SHARD", "FROM", "TO", "DONE", "REASON"}}
		for _, t := range res.GetTransfers() {
			rows = append(rows, []string{
				fmt.Sprint(t.GetShard()), orDash(t.GetFrom()), orDash(t.GetTo()), fmt.Sprint(t.GetDone()), orDash(t.GetReason()),
			})
		}
		return rows
	})
}

// transferError returns an error if any transfer is incomplete.
func transferError(res *carillonv1.TransferLeaderResponse) error {
	n := 0
	for _, t := range res.GetTransfers() {
		if !t.GetDone() {
			n++
		}
	}
	if n > 0 {
		return fmt.Errorf("%d of %d shards were not transferred", n, len(res.GetTransfers()))
	}
	return nil
}
