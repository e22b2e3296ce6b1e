package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// operateCommands returns the commands that change the cluster and wait for the change to finish.
func operateCommands() []*cmd.Command {
	return []*cmd.Command{
		{
			Name: "transfer", Usage: "Transfer shard leadership to another node",
			Description: "Select shards with --shard, or all shards that a node leads with --from. Without --to, they are spread over\n" +
				"the other nodes. The cluster rebalances leadership automatically; to keep a node from leading, drain it.",
			Examples: `# Make n2 the leader of shard 3.
				carillon cluster transfer --shard 3 --to n2
				# Spread the shards that n1 leads over the other nodes.
				carillon cluster transfer --from n1`,
			Flags: []flags.Flag{
				flags.Uints("shard", "`SHARD` to transfer; repeatable"),
				flags.String("from", "Transfer the shards that this `NODE` leads"),
				flags.String("to", "`NODE` that becomes the leader (default: any eligible node)"),
			},
			Action: cmd.Remote(transferLeader), Timeout: connection.PollTimeout,
		},
		{
			Name: "drain", Usage: "Move replicas and leadership off a node before maintenance or removal", ArgsUsage: "NODE",
			Description: "In a three-node cluster only leadership moves, because every shard needs a replica on each node.",
			Examples: `# Prepare n2 for maintenance.
				carillon cluster drain n2`,
			Action: changingNode("drain", func(ctx context.Context, c *cmd.Call, node string) (*carillonv1.NodeChange, error) {
				return c.Client.DrainNode(ctx, &carillonv1.DrainNodeRequest{Node: node})
			}), Timeout: connection.PollTimeout,
		},
		{
			Name: "undrain", Usage: "Let a drained node hold replicas and lead shards again", ArgsUsage: "NODE",
			Examples: `# Return n2 to service after maintenance.
				carillon cluster undrain n2`,
			Action: changingNode("undrain", func(ctx context.Context, c *cmd.Call, node string) (*carillonv1.NodeChange, error) {
				return c.Client.UndrainNode(ctx, &carillonv1.UndrainNodeRequest{Node: node})
			}), Timeout: connection.PollTimeout,
		},
		{
			Name: "remove-node", Usage: "Permanently remove a drained or dead node from the cluster", ArgsUsage: "NODE",
			Examples: `# Drain n4, then remove it.
				carillon cluster drain n4
				carillon cluster remove-node n4`,
			Action: changingNode("remove-node", func(ctx context.Context, c *cmd.Call, node string) (*carillonv1.NodeChange, error) {
				return c.Client.RemoveNode(ctx, &carillonv1.RemoveNodeRequest{Node: node})
			}), Timeout: connection.PollTimeout,
		},
		{
			Name: "replace-store", Usage: "Declare a dead node's store lost, so that its replicas are rebuilt elsewhere now", ArgsUsage: "NODE",
			Examples: `# Rebuild the replicas of n3 after its disk has failed.
				carillon cluster replace-store n3`,
			Action: changingNode("replace-store", func(ctx context.Context, c *cmd.Call, node string) (*carillonv1.NodeChange, error) {
				return c.Client.ReplaceStore(ctx, &carillonv1.ReplaceStoreRequest{Node: node})
			}), Timeout: connection.PollTimeout,
		},
	}
}

// changingNode returns an action that repeats a request until the node change is done. It prints progress and the result.
func changingNode(what string, request func(context.Context, *cmd.Call, string) (*carillonv1.NodeChange, error)) cmd.Remote {
	return func(ctx context.Context, c *cmd.Call) error {
		var last *carillonv1.NodeChange
		change, err := request(ctx, c, c.Args().First())
		for err == nil && !change.GetDone() {
			if text := change.GetMessage(); text != last.GetMessage() {
				if err := c.Print.Notef("%s: %s", change.GetNode(), text); err != nil {
					return err
				}
			}
			last = change
			if err = connection.Sleep(ctx, connection.PollInterval); err == nil {
				change, err = request(ctx, c, c.Args().First())
			}
		}
		switch {
		case err == nil:
			return showChange(c, change)
		case last == nil:
			return err
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return errors.Join(showChange(c, last), connection.NotDone(what, last.GetMessage()))
		}
		return exit.Continuing(err, what)
	}
}

func showChange(c *cmd.Call, change *carillonv1.NodeChange) error {
	return c.Print.Message(change, [][]string{
		{"node", change.GetNode()}, {"store", change.GetStoreId()}, {"state", cell.EnumOrDash(change.GetState())},
		{"done", fmt.Sprint(change.GetDone())}, {"leads", fmt.Sprint(change.GetShardsLed())},
		{"replicas", fmt.Sprint(change.GetReplicas())}, {"staying", fmt.Sprint(change.GetStaying())},
		{"note", cell.OrDash(change.GetMessage())},
	})
}

func transferLeader(ctx context.Context, c *cmd.Call) error {
	req := &carillonv1.TransferLeaderRequest{Shards: flags.ReadUint32s(c.Context, "shard"), From: c.String("from"), To: c.String("to")}
	if len(req.Shards) == 0 && req.From == "" {
		return c.Usagef("specify the shards: --shard SHARD, or --from NODE for all shards that a node leads")
	}
	return transferUntilDone(ctx, c, req)
}

// transferAttempts is the number of retries of a failed leadership transfer. It is small because an operator should investigate
// anything that blocks a transfer for more than a few seconds.
const transferAttempts = 5

// transferUntilDone requests the transfers, retries the incomplete ones, and prints the result for all requested shards.
func transferUntilDone(ctx context.Context, c *cmd.Call, req *carillonv1.TransferLeaderRequest) error {
	res, err := c.Client.TransferLeader(ctx, req)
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
		if len(at) == 0 || connection.Sleep(ctx, connection.PollInterval) != nil {
			break
		}
		if len(at) != reported {
			reported = len(at)
			if err := c.Print.Notef("%d of %d shards have not been transferred yet", reported, len(res.GetTransfers())); err != nil {
				return err
			}
		}
		next, err := c.Client.TransferLeader(ctx, again)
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

func showTransfers(c *cmd.Call, res *carillonv1.TransferLeaderResponse) error {
	rows := [][]string{{"SHARD", "FROM", "TO", "DONE", "REASON"}}
	for _, t := range res.GetTransfers() {
		rows = append(rows, []string{
			fmt.Sprint(t.GetShard()), cell.OrDash(t.GetFrom()), cell.OrDash(t.GetTo()), fmt.Sprint(t.GetDone()), cell.OrDash(t.GetReason()),
		})
	}
	return c.Print.Message(res, rows)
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
