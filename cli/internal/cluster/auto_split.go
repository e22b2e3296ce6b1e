package cluster

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func autoSplitCommand() *cmd.Command {
	return &cmd.Command{
		Name: "auto-split", Usage: "Show whether shards split automatically, or turn that on or off", ArgsUsage: "[STATE]",
		Description: "A shard is split when it exceeds a threshold, and a cluster of more than three nodes grows to two shards per\n" +
			"node. Splits cannot be undone. A flag that is left out keeps its value. After a cancelled or failed split,\n" +
			"automatic splits pause for an hour or more; 'on' resumes them. 'off' does not cancel a running split.",
		Examples: `# Show the settings, and what a due split is waiting for.
			carillon cluster auto-split
			# Split shards that have more than two million pending jobs.
			carillon cluster auto-split on --max-jobs 2000000`,
		Flags: []flags.Flag{
			flags.Uint64("max-jobs", "Split a shard above this `NUMBER` of pending jobs, at least 1000").
				Sets("max_jobs").DefaultText("unchanged; initially 5000000"),
			flags.String("max-bytes", "Split a shard whose jobs exceed this `SIZE` on disk, at least 1MiB").
				Sets("max_bytes").DefaultText("unchanged; initially 8GiB"),
			flags.String("new-node-delay", "Wait this `DURATION` before splitting for an added node, from 1s to 30d").
				Sets("new_node_delay").DefaultText("unchanged; initially 1h"),
			flags.Bool("loosen-key-limits", "Split even if that loosens limits per fairness key; =false withdraws the consent"),
		},
		Action: cmd.Remote(autoSplit),
	}
}

func autoSplit(ctx context.Context, c *cmd.Call) error {
	switch state := c.Args().First(); {
	case state == "on" || state == "off":
		return updateAutoSplit(ctx, c, state == "on")
	case c.Args().Present():
		return c.Usagef("STATE is %q; give on or off", state)
	case c.IsSet("max-jobs") || c.IsSet("max-bytes") || c.IsSet("new-node-delay") || c.IsSet("loosen-key-limits"):
		return c.Usagef("give on or off to change a setting")
	}
	res, err := c.Client.GetAutoSplit(ctx, &carillonv1.GetAutoSplitRequest{})
	if err != nil {
		return err
	}
	return c.Print.Message(res, autoSplitDetails(res.AutoSplit))
}

func updateAutoSplit(ctx context.Context, c *cmd.Call, enabled bool) error {
	delay, err := flags.ReadDuration(c.Context, "new-node-delay")
	if err != nil {
		return err
	}
	req := &carillonv1.UpdateAutoSplitRequest{Enabled: &enabled, NewNodeDelay: delay}
	if c.IsSet("max-jobs") {
		req.MaxJobs = new(c.Uint64("max-jobs"))
	}
	if c.IsSet("max-bytes") {
		size, err := flags.ReadSize(c.Context, "max-bytes")
		if err != nil {
			return err
		}
		req.MaxBytes = &size
	}
	if c.IsSet("loosen-key-limits") {
		req.LoosenKeyLimits = new(c.Bool("loosen-key-limits"))
	}
	res, err := c.Client.UpdateAutoSplit(ctx, req)
	if err != nil {
		return err
	}
	return c.Print.Message(res, autoSplitDetails(res.AutoSplit))
}

func autoSplitRows(a *carillonv1.AutoSplit) [][]string {
	rows := [][]string{{"auto-split", statename.OnOff(a.GetEnabled())}}
	if a.GetWaiting() != "" {
		rows = append(rows, []string{"next split", a.Waiting})
	}
	return rows
}

func autoSplitDetails(a *carillonv1.AutoSplit) [][]string {
	return append(autoSplitRows(a), []string{"max jobs", fmt.Sprint(a.GetMaxJobs())}, []string{"max bytes", cell.Size(a.GetMaxBytes())},
		[]string{"loosen key limits", fmt.Sprint(a.GetLoosenKeyLimits())}, []string{"new node delay", cell.Duration(a.GetNewNodeDelay())})
}
